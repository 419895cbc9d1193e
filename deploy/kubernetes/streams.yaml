# Made by muster topology --format nack from what the functions declare; do not edit.
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-backends"
spec:
  name: "KV_muster_backends"
  description: "leases of the backends that registered; key: service.backend"
  subjects:
    - "$KV.muster_backends.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 1
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "2m0s"
  subjectDeleteMarkerTtl: "1s"
  denyDelete: true
  allowRollup: true
  allowMsgTtl: true
  allowDirect: false
  allowAtomicPublish: true
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-labels"
spec:
  name: "KV_muster_labels"
  description: "labels by which hives are selected; key: hive"
  subjects:
    - "$KV.muster_labels.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 256
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "2m0s"
  denyDelete: true
  allowRollup: true
  allowMsgTtl: true
  allowDirect: false
  allowAtomicPublish: true
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-networks"
spec:
  name: "KV_muster_networks"
  description: "accepted network configs, never changed, may hold secrets; key: rack.generation"
  subjects:
    - "$KV.muster_networks.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 256
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "2m0s"
  denyDelete: true
  allowRollup: true
  allowMsgTtl: true
  allowDirect: false
  allowAtomicPublish: true
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-racks"
spec:
  name: "KV_muster_racks"
  description: "how far each rack has joined; key: rack"
  subjects:
    - "$KV.muster_racks.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 256
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "100ms"
  denyDelete: true
  allowRollup: true
  allowMsgTtl: true
  allowDirect: false
  allowAtomicPublish: true
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-reported"
spec:
  name: "KV_muster_reported"
  description: "what each hive runs; key: hive"
  subjects:
    - "$KV.muster_reported.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 1
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "2m0s"
  denyDelete: true
  allowRollup: false
  allowMsgTtl: true
  allowDirect: true
  allowAtomicPublish: false
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-resolved"
spec:
  name: "KV_muster_resolved"
  description: "answer of each service while a replica resolves it; key: service"
  subjects:
    - "$KV.muster_resolved.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 1
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "2m0s"
  subjectDeleteMarkerTtl: "1s"
  denyDelete: true
  allowRollup: true
  allowMsgTtl: true
  allowDirect: false
  allowAtomicPublish: true
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-rollouts"
spec:
  name: "KV_muster_rollouts"
  description: "how far each rollout has come; key: rollout"
  subjects:
    - "$KV.muster_rollouts.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 256
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "2m0s"
  denyDelete: true
  allowRollup: true
  allowMsgTtl: true
  allowDirect: false
  allowAtomicPublish: true
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-services"
spec:
  name: "KV_muster_services"
  description: "source and last answer of each service; key: service"
  subjects:
    - "$KV.muster_services.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 256
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "100ms"
  denyDelete: true
  allowRollup: true
  allowMsgTtl: true
  allowDirect: false
  allowAtomicPublish: true
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-sleds"
spec:
  name: "KV_muster_sleds"
  description: "sleds that answer, gone after 30 s of silence; key: part.serial"
  subjects:
    - "$KV.muster_sleds.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 1
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "2m0s"
  denyDelete: true
  allowRollup: false
  allowMsgTtl: true
  allowDirect: true
  allowAtomicPublish: false
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "kv-muster-wanted"
spec:
  name: "KV_muster_wanted"
  description: "what each hive should run; key: hive"
  subjects:
    - "$KV.muster_wanted.>"
  retention: "limits"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: 256
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  duplicateWindow: "100ms"
  denyDelete: true
  allowRollup: true
  allowMsgTtl: true
  allowDirect: false
  allowAtomicPublish: true
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "muster-dead"
spec:
  name: "MUSTER_DEAD"
  description: "triggers that failed for good; see muster dead --help"
  subjects:
    - "muster.dead.>"
  retention: "limits"
  storage: "file"
  discard: "old"
  replicas: 3
  maxMsgsPerSubject: -1
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  maxAge: "2160h0m0s"
  duplicateWindow: "24h0m0s"
  denyDelete: false
  allowRollup: false
  allowMsgTtl: false
  allowDirect: true
  allowAtomicPublish: false
  denyPurge: false
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "muster-events"
spec:
  name: "MUSTER_EVENTS"
  description: "every revision of every record, an event each"
  retention: "limits"
  storage: "file"
  discard: "old"
  replicas: 3
  maxMsgsPerSubject: -1
  maxMsgs: -1
  maxBytes: 629145600
  maxMsgSize: -1
  maxConsumers: -1
  maxAge: "720h0m0s"
  duplicateWindow: "2m0s"
  denyDelete: false
  allowRollup: false
  allowMsgTtl: false
  allowDirect: true
  allowAtomicPublish: false
  denyPurge: false
  sources:
    - name: "KV_muster_wanted"
      subjectTransforms:
        - source: "$KV.muster_wanted.*"
          dest: "muster.event.hive.{{wildcard(1)}}"
    - name: "KV_muster_racks"
      subjectTransforms:
        - source: "$KV.muster_racks.*"
          dest: "muster.event.rack.{{wildcard(1)}}"
    - name: "KV_muster_services"
      subjectTransforms:
        - source: "$KV.muster_services.*"
          dest: "muster.event.service.{{wildcard(1)}}"
  republish:
    source: "muster.event.>"
    destination: "muster.event.>"
  preventDelete: true
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: "muster-triggers"
spec:
  name: "MUSTER_TRIGGERS"
  description: "requests without a caller, until they are done"
  subjects:
    - "muster.trigger.>"
  retention: "workqueue"
  storage: "file"
  discard: "new"
  replicas: 3
  maxMsgsPerSubject: -1
  maxMsgs: -1
  maxBytes: -1
  maxMsgSize: -1
  maxConsumers: -1
  maxAge: "720h0m0s"
  duplicateWindow: "10m0s"
  denyDelete: false
  allowRollup: false
  allowMsgTtl: false
  allowDirect: true
  allowAtomicPublish: false
  denyPurge: false
  preventDelete: true
