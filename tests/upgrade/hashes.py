"""Asks a member for the hash of its state."""

import json
import urllib.request


def index_and_hash(endpoint):
    with urllib.request.urlopen(f"http://{endpoint}/hash", timeout=60) as response:
        answer = json.load(response)
    return answer["applied_index"], answer["hash"]
