"""Prints each change of a vote, and exits when every question is final or void.

After an error, it resumes at the next site. If a vote with only one question is declared void, it
keeps waiting, because some of these can be repeated under the same key.
"""

import json
import time
import urllib.request
from collections.abc import Iterator
from http.client import HTTPException
from typing import Any


def events(sites: list[str], key: str) -> Iterator[tuple[str, Any]]:
    last = ""
    while True:
        url = f"{sites[0]}/api/elections/{key}/events?after={last}"
        try:
            with urllib.request.urlopen(url, timeout=45) as stream:
                fields = {}
                for line in stream:
                    name, _, value = line.decode().strip().partition(": ")
                    fields[name] = value
                    if name == "data":
                        yield fields["event"], json.loads(value)
                        last = fields.pop("id", "")
        except (OSError, HTTPException, ValueError) as error:
            print(sites[0], error, flush=True)
        time.sleep(2)
        sites.append(sites.pop(0))


key, unfinished = "lake/board", set[str]()
for event, change in events(["https://ca.example.org", "https://mi.example.org"], key):
    if event != "change":
        continue
    question, kind = change["election"], change["kind"]
    print(change["number"], question, change["text"], flush=True)
    if kind == "election_created":
        unfinished.add(question)
    if kind == "election_validated" or (kind == "election_invalidated" and question != key):
        unfinished.discard(question)
        if not unfinished:
            break
