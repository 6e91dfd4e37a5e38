"""Asks a member for the hash of its state."""

import httpx


def index_and_hash(endpoint, timeout_s=60):
    response = httpx.get(f"http://{endpoint}/hash", timeout=timeout_s, trust_env=False)
    answer = response.raise_for_status().json()
    return answer["applied_index"], answer["hash"]
