# promtool test rules alerts_test.yml; a value a minute.
rule_files: [alerts.yml]
tests:
  - name: a change, a restart and a join wake nobody
    interval: 1m
    input_series:
      - {series: 'muster_hives{instance="a",state="in_sync"}', values: 200x30}
      - {series: 'muster_hives{instance="a",state="off"}', values: 9x3 0x26}
      - {series: 'muster_hives{instance="a",state="silent"}', values: 1x3 0x26}
      - {series: 'muster_racks{instance="a",state="starting"}', values: 1x9 0x20}
      - {series: 'muster_racks{instance="a",state="completed"}', values: 3x30}
      - {series: 'muster_ready{instance="a"}', values: 0 0 1x28}
      - {series: 'up{job="other"}', values: 0x30}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 30m, exp_samples: []}

  - name: replicas that count differently make one alert, which outlives one of them
    interval: 1m
    input_series:
      - {series: 'muster_hives{instance="a",state="off"}', values: 7x10}
      - {series: 'muster_hives{instance="b",state="off"}', values: 6x10}
      - {series: 'muster_hives{instance="a",state="silent"}', values: 3x2 stale}
      - {series: 'muster_hives{instance="b",state="silent"}', values: 2x10}
    alert_rule_test:
      - alertname: MusterHivesOff
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, state: "off"}
            exp_annotations:
              summary: "Hives out of sync: 7"
              description: muster declare fleet lists them, and muster declare status HIVE gives the reason.
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="MusterHivesOff"}', value: 1}
          - {labels: '{alertname="MusterHivesSilent"}', value: 1}

  - name: what needs somebody is told until it is seen to, a rack also when it waits in one state after the other
    interval: 1m
    input_series:
      - {series: 'muster_hives{instance="a",state="off"}', values: 0x20}
      - {series: 'muster_racks{instance="a",state="starting"}', values: 1x7 0x12}
      - {series: 'muster_racks{instance="a",state="awaiting_completion"}', values: 0x7 1x8 0x3}
      - {series: 'muster_racks{instance="a",state="failed"}', values: 1x16 0x3}
      - {series: 'muster_rollouts{instance="a",state="halted"}', values: 1x16 0x3}
      - {series: 'muster_apps{instance="a",state="failed"}', values: 1x16 0x3}
      - {series: 'muster_apps{instance="a",state="healthy"}', values: 1x20}
      - {series: 'muster_dead_triggers{instance="a"}', values: 2x16 0x3}
      - {series: 'muster_dead_triggers{instance="b"}', values: 2x16 0x3}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="MusterRacksWaiting"}', value: 1}
          - {labels: '{alertname="MusterRacksFailed"}', value: 1}
          - {labels: '{alertname="MusterRolloutsHalted"}', value: 1}
          - {labels: '{alertname="MusterAppsUnhealthy"}', value: 1}
          - {labels: '{alertname="MusterDeadTriggers"}', value: 1}
      - {expr: *firing, eval_time: 18m, exp_samples: []}

  - name: without NATS nothing is counted, and that is not taken for well
    interval: 1m
    input_series:
      - {series: 'muster_hives{instance="a",state="off"}', values: 0 stale}
      - {series: 'muster_ready{instance="a"}', values: 1 0x5}
      - {series: 'up{job="muster",instance="b"}', values: 1 0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="MusterBlind"}', value: 1}
          - {labels: '{alertname="MusterReplicaNotReady"}', value: 1}
          - {labels: '{alertname="MusterReplicaDown"}', value: 1}

  - name: missing and lagging servers are named with the margin, and a restart is ignored
    interval: 1m
    input_series:
      - {series: 'muster_nats_server_up{instance="a",server="n1"}', values: 0x10}
      - {series: 'muster_nats_server_up{instance="b",server="n1"}', values: 0x10}
      - {series: 'muster_nats_server_up{instance="a",server="n2"}', values: 1 1 0 0 1x6}
      - {series: 'muster_nats_server_lagging{instance="a",server="n2"}', values: 0x10}
      - {series: 'muster_nats_server_lagging{instance="a",server="n3"}', values: 0x3 1x6}
      - {series: 'muster_nats_failure_tolerance{instance="a"}', values: 1x3 0x6}
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterNATSServerMissing
        exp_alerts:
          - exp_labels: {severity: warning, server: n1}
            exp_annotations:
              summary: NATS server n1 is missing; 1 more may fail
              description: It is down, or cut off from the others. Do not restart another server until it is back.
      - eval_time: 10m
        alertname: MusterNATSServerLagging
        exp_alerts:
          - exp_labels: {severity: warning, server: n3}
            exp_annotations:
              summary: NATS server n3 is lagging; 0 more may fail
              description: muster status names the stream. Check that server's disk, network and log.

  - name: storage fills up, undeclared agents stay, and quorum is lost
    interval: 1m
    input_series:
      - {series: 'muster_hives{instance="a",state="in_sync"}', values: 1x15}
      - {series: 'muster_hive_notices{instance="a",notice="running_undeclared"}', values: 1x15}
      - {series: 'muster_nats_quorum{instance="a"}', values: 1x7 0 1 0x5}
      - {series: 'muster_storage_used_bytes{instance="a",scope="server"}', values: 75+1x15}
      - {series: 'muster_storage_limit_bytes{instance="a",scope="server"}', values: 100x15}
      - {series: 'muster_storage_used_bytes{instance="b",scope="server"}', values: 75+1x15}
      - {series: 'muster_storage_limit_bytes{instance="b",scope="server"}', values: NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="MusterStorageNearlyFull"}', value: 1}
          - {labels: '{alertname="MusterUndeclaredAgents"}', value: 1}
          - {labels: '{alertname="MusterNATSQuorumLost"}', value: 1}

  - name: a node's disk fills up
    interval: 1m
    input_series:
      - {series: 'muster_hives{instance="a",state="in_sync"}', values: 1x5}
      - {series: 'muster_disk_free_bytes{instance="a",server="n1"}', values: 9e9 2097152 1048576 0 9e9}
      - {series: 'muster_disk_nearly_full{instance="a",server="n1"}', values: 0 1 1 1 0}
      - {series: 'muster_disk_failed{instance="a",server="n1"}', values: 0 0 0 1 0}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="MusterDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="MusterDiskFailed"}', value: 1}
      - {expr: *firing, eval_time: 4m, exp_samples: []}
    alert_rule_test:
      - eval_time: 2m
        alertname: MusterDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, server: n1}
            exp_annotations:
              summary: "The disk of node n1 is low on space or inodes: 1MiB free"
              description: muster status names the path. Free or enlarge the disk, and delete nothing in the store.

  - name: an agent keeps crashing, and is out of sync at times
    interval: 1m
    input_series:
      - {series: 'muster_hives{instance="a",state="in_sync"}', values: 1x5}
      - {series: 'muster_hive_notices{instance="a",notice="crashing"}', values: 0 0 1 0 1 1}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - {expr: *firing, eval_time: 2m, exp_samples: [{labels: '{alertname="MusterAgentsNeedAttention"}', value: 1}]}

  - name: fetches stall, and two replicas count them
    interval: 1m
    input_series:
      - {series: 'muster_hives{instance="a",state="in_sync"}', values: 1x5}
      - {series: 'muster_stalled_work{instance="a",kind="fetches"}', values: 0 12 12 12 12 0}
      - {series: 'muster_stalled_work{instance="b",kind="fetches"}', values: 0 12 12 12 12 0}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: []}
      - {expr: *firing, eval_time: 5m, exp_samples: []}
    alert_rule_test:
      - eval_time: 4m
        alertname: MusterWorkStalled
        exp_alerts:
          - exp_labels: {severity: warning, kind: fetches}
            exp_annotations:
              summary: "Stalled fetches of custom functions: 12"
              description: muster function list names the functions, and muster function status NAME shows what the work waits for.
