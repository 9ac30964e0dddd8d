"""Redacts names, addresses and numbers in one column of a table. Equal values get the same token."""
import csv
import hashlib
import json
import os

import spacy
import tldextract

tldextract.extract = tldextract.TLDExtract(suffix_list_urls=())  # its own list of domains: nothing is fetched
from presidio_analyzer import AnalyzerEngine
from presidio_analyzer.nlp_engine import SpacyNlpEngine
from presidio_anonymizer import AnonymizerEngine
from presidio_anonymizer.entities import OperatorConfig

from names import NameRecognizer
from nightshift_warm import serve

KINDS = ["PERSON", "PHONE_NUMBER", "EMAIL_ADDRESS", "CREDIT_CARD", "IP_ADDRESS", "IBAN_CODE", "LOCATION", "US_SSN"]
params = json.loads(os.environ["APP_PARAMS"])
column, salt, threshold = params.get("column", "text"), params.get("salt", ""), params.get("threshold", 0.3)


def token(kind):
    return lambda value: f"<{kind} {hashlib.sha256((salt + value).encode()).hexdigest()[:8]}>"


words = SpacyNlpEngine()
words.nlp = {"en": spacy.blank("en")}  # splits texts into words; names are found by a model of their own
analyzer = AnalyzerEngine(nlp_engine=words, supported_languages=["en"])
analyzer.registry.add_recognizer(NameRecognizer("/models"))
anonymizer = AnonymizerEngine()
operators = {kind: OperatorConfig("custom", {"lambda": token(kind)}) for kind in KINDS}


def handle_chunk() -> None:
    with open(os.path.join(os.environ["TASK_DIR"], "data.bin"), newline="", encoding="utf-8") as source, \
            open(os.path.join(os.environ["TASK_RESULTS_DIR"], "rows.csv"), "w", newline="", encoding="utf-8") as target:
        rows = csv.DictReader(source)
        table = csv.DictWriter(target, rows.fieldnames)
        table.writeheader()
        for row in rows:
            found = analyzer.analyze(row[column], language="en", entities=KINDS, score_threshold=threshold)
            table.writerow({**row, column: anonymizer.anonymize(row[column], found, operators).text})


serve(handle_chunk)
