hive: h1
agents:
  web:
    state: up
    config:
      command: [sleep, "3600"]
---
hive: h2
agents:
  web:
    state: up
    config:
      command: [sleep, "3600"]
