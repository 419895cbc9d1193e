hive: h1
labels: {db: primary, edge: public}
---
hive: h2
labels: {role: web}
---
hive: h3
labels: {role: web}
