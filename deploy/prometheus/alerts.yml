# Alert rules for Muster; see docs/monitoring.md.
# Every replica counts the whole fleet, so the rules aggregate replicas with max, never with sum. If
# your replicas differ in labels other than instance and pod, add those labels to each "without".
groups:
  - name: muster
    rules:
      - alert: MusterHivesOff
        expr: max without (instance, pod) (muster_hives{state="off"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Hives out of sync: {{ $value }}"
          description: muster declare fleet lists them, and muster declare status HIVE gives the reason.

      - alert: MusterHivesSilent
        expr: max without (instance, pod) (muster_hives{state="silent"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Silent hives: {{ $value }}"
          description: muster declare fleet lists them. Their agents may still be running. Check the muster hive process on each.

      - alert: MusterUndeclaredAgents
        expr: max without (instance, pod) (muster_hive_notices{notice="running_undeclared"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Hives that run undeclared agents: {{ $value }}"
          description: muster status lists them. Declare those agents. To remove one, declare it destroyed.

      - alert: MusterAgentsNeedAttention
        expr: sum without (notice) (max without (instance, pod) (muster_hive_notices{notice=~"crashing|data_at_risk"})) > 0
        labels: {severity: warning}
        annotations:
          summary: "Hives with an agent that keeps crashing or may have lost data: {{ $value }}"
          description: muster status lists them, with the last exit or the event.

      - alert: MusterRacksWaiting
        expr: sum without (state) (max without (instance, pod) (muster_racks{state!~"completed|initialized|failed|unreadable"})) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Racks with an unfinished join: {{ $value }}"
          description: muster join racks lists them, and muster join status RACK shows what each is waiting for.

      - alert: MusterRacksFailed
        expr: max without (instance, pod) (muster_racks{state=~"failed|unreadable"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Racks that are {{ $labels.state }}: {{ $value }}"
          description: muster join racks lists them, and muster join status RACK gives the reason.

      - alert: MusterRolloutsHalted
        expr: max without (instance, pod) (muster_rollouts{state=~"halted|unreadable"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Rollouts that are {{ $labels.state }}: {{ $value }}"
          description: muster rollout list shows them. Resume, roll back or cancel each.

      - alert: MusterAppsUnhealthy
        expr: max without (instance, pod) (muster_apps{state=~"failed|degraded|waiting|paused|unreadable"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Apps that are {{ $labels.state }}: {{ $value }}"
          description: muster app list shows them, and muster app status says why.

      - alert: MusterDeadTriggers
        expr: max without (instance, pod) (muster_dead_triggers) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Dead-lettered triggers: {{ $value }}"
          description: muster dead list shows them, and muster dead replay sends them again.

      - alert: MusterWorkStalled
        expr: max without (instance, pod) (muster_stalled_work) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Stalled {{ $labels.kind }} of custom functions: {{ $value }}"
          description: muster function list names the functions, and muster function status NAME shows what the work waits for.

      - alert: MusterReplicaNotReady
        expr: muster_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: Its /readyz names the check that fails.

      - alert: MusterReplicaDown
        expr: up{job="muster"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: Check that the process is running and that its --http address is reachable.

      # min, because a replica that is connected to a cut-off server still sees that server as up.
      - alert: MusterNATSServerMissing
        expr: >-
          min without (instance, pod) (muster_nats_failure_tolerance)
          + ignoring (server) group_right () (min without (instance, pod) (muster_nats_server_up) == 0)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "NATS server {{ $labels.server }} is missing; {{ $value }} more may fail"
          description: It is down, or cut off from the others. Do not restart another server until it is back.

      - alert: MusterNATSServerLagging
        expr: >-
          min without (instance, pod) (muster_nats_failure_tolerance)
          * ignoring (server) group_right () (max without (instance, pod) (muster_nats_server_lagging) == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "NATS server {{ $labels.server }} is lagging; {{ $value }} more may fail"
          description: muster status names the stream. Check that server's disk, network and log.

      - alert: MusterNATSQuorumLost
        expr: max without (instance, pod) (muster_nats_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: JetStream has no quorum, or does not answer
          description: Changes fail, and agents keep running. muster status names the missing servers.

      - alert: MusterStorageNearlyFull
        expr: max without (instance, pod) (muster_storage_used_bytes / muster_storage_limit_bytes) >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "JetStream storage ({{ $labels.scope }}) is {{ $value | humanizePercentage }} full"
          description: Changes fail at the limit. nats stream report shows what takes the space.

      - alert: MusterDiskNearlyFull
        expr: muster_disk_free_bytes and muster_disk_nearly_full == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of node {{ $labels.server }} is low on space or inodes: {{ $value | humanize1024 }}B free"
          description: muster status names the path. Free or enlarge the disk, and delete nothing in the store.

      - alert: MusterDiskFailed
        expr: muster_disk_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.server }} cannot write to its disk"
          description: muster status gives the error. Once the disk is freed or repaired, the node exits and its unit restarts it.

      - alert: MusterBlind
        expr: absent(muster_hives)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No replica can count the hives"
          description: NATS or all replicas are down, so the fleet alerts cannot fire. Run muster status.
