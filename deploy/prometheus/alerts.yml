# Alert rules for Muster; docs/monitoring.md says how to use them.
# Every replica counts the whole fleet, so counts are put together by max, never by sum. If your replicas differ in more labels than
# instance and pod, add those to each "without".
groups:
  - name: muster
    rules:
      - alert: MusterHivesOff
        expr: max without (instance, pod) (muster_hives{state="off"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Hives that are not as declared: {{ $value }}"
          description: muster declare fleet lists them, and muster declare status HIVE says why.

      - alert: MusterHivesSilent
        expr: max without (instance, pod) (muster_hives{state="silent"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Hives that do not report: {{ $value }}"
          description: muster declare fleet lists them. Their agents may well run; look at muster hive there.

      - alert: MusterRacksWaiting
        expr: sum without (state) (max without (instance, pod) (muster_racks{state!~"completed|initialized|failed|unreadable"})) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Racks that wait: {{ $value }}"
          description: muster join racks lists them, and muster join status RACK says for what.

      - alert: MusterRacksFailed
        expr: max without (instance, pod) (muster_racks{state=~"failed|unreadable"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Racks that are {{ $labels.state }}: {{ $value }}"
          description: muster join racks lists them, and muster join status RACK says why.

      - alert: MusterRolloutsHalted
        expr: max without (instance, pod) (muster_rollouts{state=~"halted|unreadable"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Rollouts that are {{ $labels.state }}: {{ $value }}"
          description: muster rollout list has them. Resume or return each.

      - alert: MusterDeadTriggers
        expr: max without (instance, pod) (muster_dead_triggers) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Triggers that failed for good: {{ $value }}"
          description: muster dead list shows them, and muster dead replay sends them again.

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
          description: Look at the process, and at its --http.

      - alert: MusterBlind
        expr: absent(muster_hives)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No replica can count the hives"
          description: NATS or all replicas are away, so the other alerts say nothing. Try muster status.
