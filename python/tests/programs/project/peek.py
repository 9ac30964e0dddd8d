def limit():
    import __main__

    return getattr(__main__, "LIMIT", "default")
