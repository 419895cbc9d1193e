"""A counter in Python. Start it with: muster function run -- python3 counter.py"""

import json
import sys

FUNCTION = {
    "name": "counter",
    "ops": {"add": {"request": {"properties": {"by": {"type": "integer"}}, "required": ["by"]}}},
}


def answer(request: dict) -> dict:
    if request["type"] == "describe":
        return {"function": FUNCTION}
    counter = request.get("record", {})
    counter["value"] = counter.get("value", 0) + request["body"]["by"]
    return {"record": counter, "reply": counter}


for line in sys.stdin.buffer:
    request = json.loads(line)
    print(json.dumps({"seq": request["seq"], **answer(request)}), flush=True)
