# example.py
from pathlib import Path

from keva import Keva

nodes = ["https://host1:8380", "https://host2:8380", "https://host3:8380"]
keva = Keva(nodes, token=Path("web.token").read_text(), ca_file="ca.pem")
keva.put("app/visits/last", b"anna", ttl="1h")
print(keva.add("app/visits/today", 1))
