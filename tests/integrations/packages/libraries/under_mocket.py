"""Uses the client while Mocket replaces all sockets."""

import importlib

from keva import Keva, key_path

mocket = importlib.import_module("mocket")
entry = importlib.import_module("mocket.mockhttp").Entry
node = Keva.from_environment().nodes[0]

with mocket.Mocketizer(strict_mode=True), Keva([node]) as keva:
    for method in ("GET", "PUT"):
        headers = {"Keva-Revision": "7"}
        entry.single_register(
            method, node + key_path("k"), "mocked", headers=headers, match_querystring=False
        )
    assert keva.get("k") == (200, b"mocked", 7)
    assert keva.put("k", "new") == 7
    assert mocket.Mocket.last_request().body == "new"
print("done")
