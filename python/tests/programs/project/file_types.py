def setup():
    import mimetypes

    mimetypes.add_type("text/night", ".night")
