# Unit tests of the alert rules: promtool test rules tests/blackbox/reference/alerts.yml
# Each check compares all alerts that fire, so a rule that fires without cause fails too.
rule_files: [../../../config/prometheus/tidegate.rules.yml]
evaluation_interval: 1m
tests:
  - name: a healthy gateway and fleet raise nothing, nor does another dead target
    interval: 1m
    input_series:
      - { series: 'up{job="site", instance="a"}', values: 1x120 }
      - { series: 'tidegate_ready{job="site", instance="a"}', values: 1x120 }
      - { series: 'tidegate_link_up{job="site", instance="a"}', values: 1x120 }
      - { series: 'tidegate_store_full{job="site", instance="a"}', values: 0x120 }
      - { series: 'tidegate_store_damaged{job="site", instance="a"}', values: 0x120 }
      - { series: 'tidegate_bridge_oldest_age_seconds{job="site", instance="a"}', values: 2x120 }
      - { series: 'tidegate_link_parked_messages_total{job="site", instance="a"}', values: 3x120 }
      - { series: 'tidegate_gateway_up{job="fleet", instance="f", gateway="g"}', values: 1x120 }
      - { series: 'tidegate_gateway_report_time_seconds{job="fleet", instance="f", gateway="g"}', values: 0+60x120 }
      - { series: 'tidegate_gateway_oldest_age_seconds{job="fleet", instance="f", gateway="g"}', values: 2x120 }
      - { series: 'tidegate_gateway_dropped_messages{job="fleet", instance="f", gateway="g"}', values: 5x120 }
      - { series: 'tidegate_fleet_connected{job="fleet", instance="f"}', values: 1x120 }
      - { series: 'tidegate_unpack_packs_total{job="site", instance="a"}', values: 0+5x120 }
      - { series: 'tidegate_unpack_topics{job="site", instance="a"}', values: 3x120 }
      - { series: 'tidegate_unpack_failing_sites{job="site", instance="a"}', values: 0x120 }
      - { series: 'tidegate_unpack_dead_letters_total{job="site", instance="a"}', values: 2x120 }
      - { series: 'tidegate_unpack_packs_total{job="site", instance="new"}', values: 0x120 }
      - { series: 'tidegate_unpack_topics{job="site", instance="new"}', values: 0x120 }
      - { series: 'up{job="node", instance="a"}', values: 0x120 }
    promql_expr_test:
      - expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 2h
        exp_samples: []
  - name: a gateway dies, stays dead for hours, and returns
    interval: 1m
    input_series:
      - { series: 'up{job="site", instance="a"}', values: 1x9 0x289 1x9 }
      - { series: 'tidegate_ready{job="site", instance="a"}', values: 1x9 stale _x289 1x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 13m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="TidegateDown"}', value: 1 }
      - expr: *firing
        eval_time: 290m
        exp_samples:
          - { labels: '{alertname="TidegateDown"}', value: 1 }
      - expr: *firing
        eval_time: 305m
        exp_samples: []
  - name: a gateway of the job tidegate has never answered
    interval: 1m
    input_series:
      - { series: 'up{job="tidegate", instance="a"}', values: 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TidegateDown"}', value: 1 }
  - name: an outage makes the backlog old, until it has drained
    interval: 1m
    input_series:
      - { series: 'tidegate_link_up{job="site", instance="a"}', values: 0x30 1x20 }
      - { series: 'tidegate_bridge_oldest_age_seconds{job="site", instance="a"}', values: 0+60x40 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="TidegateLinkAway"}', value: 1 }
          - { labels: '{alertname="TidegateBridgeLate"}', value: 1 }
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="TidegateBridgeLate"}', value: 1 }
      - expr: *firing
        eval_time: 45m
        exp_samples: []
  - name: a named queue gets old; dead letters and offline sessions may
    interval: 1m
    input_series:
      - { series: 'tidegate_queue_oldest_age_seconds{job="site", instance="a", queue="$queue/orders"}', values: 0+60x70 }
      - { series: 'tidegate_queue_oldest_age_seconds{job="site", instance="a", queue="$queue/dead-letters"}', values: 0+60x70 }
      - { series: 'tidegate_queue_oldest_age_seconds{job="site", instance="a", queue="logger"}', values: 0+60x70 }
      - { series: 'tidegate_named_queues_oldest_age_seconds{job="site", instance="a"}', values: 0+60x70 }
      - { series: 'tidegate_named_queues_oldest_age_seconds{job="site", instance="without-login"}', values: 0+60x70 }
    promql_expr_test:
      - expr: *firing
        eval_time: 59m
        exp_samples: []
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - { labels: '{alertname="TidegateQueueBacklogOld"}', value: 2 }
  - name: the store is full and damaged, and messages are dropped and rejected
    interval: 1m
    input_series:
      - { series: 'tidegate_store_full{job="site", instance="a"}', values: 1x10 }
      - { series: 'tidegate_store_damaged{job="site", instance="a"}', values: 1x10 }
      - { series: 'tidegate_dropped_messages_total{job="site", instance="a", cause="queue_full_oldest"}', values: 0+1x10 }
      - { series: 'tidegate_bridge_dropped_messages_total{job="site", instance="a", cause="qos0_offline"}', values: 0+1x10 }
      - { series: 'tidegate_link_parked_messages_total{job="site", instance="a"}', values: 0+1x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TidegateStoreFull"}', value: 1 }
          - { labels: '{alertname="TidegateStoreSetAside"}', value: 1 }
          - { labels: '{alertname="TidegateDropping"}', value: 1 }
          - { labels: '{alertname="TidegateBridgeDropping"}', value: 1 }
          - { labels: '{alertname="TidegateParked"}', value: 1 }
  - name: a gateway of a fleet dies, and its will arrives
    interval: 1m
    input_series:
      - { series: 'tidegate_gateway_up{job="fleet", instance="f", gateway="g"}', values: 0x90 }
      - { series: 'tidegate_gateway_report_time_seconds{job="fleet", instance="f", gateway="g"}', values: 0x90 }
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="TidegateGatewayAway"}', value: 1 }
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - { labels: '{alertname="TidegateGatewayAway"}', value: 1 }
  - name: a gateway of a fleet dies, and its will is lost
    interval: 1m
    input_series:
      - { series: 'tidegate_gateway_up{job="fleet", instance="f", gateway="g"}', values: 1x90 }
      - { series: 'tidegate_gateway_report_time_seconds{job="fleet", instance="f", gateway="g"}', values: 0x90 }
    promql_expr_test:
      - expr: *firing
        eval_time: 59m
        exp_samples: []
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - { labels: '{alertname="TidegateGatewaySilent"}', value: 1 }
  - name: a gateway of a fleet reports an old backlog
    interval: 1m
    input_series:
      - { series: 'tidegate_gateway_oldest_age_seconds{job="fleet", instance="f", gateway="g"}', values: 600x14 1500x14 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TidegateGatewayBacklogOld"}', value: 1 }
  - name: a gateway of a fleet reports trouble with its disk
    interval: 1m
    input_series:
      - { series: 'tidegate_gateway_disk_full_in_seconds{job="fleet", instance="f", gateway="g"}', values: 86400x70 }
      - { series: 'tidegate_gateway_problem{job="fleet", instance="f", gateway="g", problem="disk_full"}', values: 1x70 }
      - { series: 'tidegate_gateway_problem{job="fleet", instance="f", gateway="g", problem="store_damaged"}', values: 1x70 }
      - { series: 'tidegate_gateway_dropped_messages{job="fleet", instance="f", gateway="g"}', values: 0+1x70 }
    promql_expr_test:
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - { labels: '{alertname="TidegateGatewayDiskFullSoon"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayDiskFull"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayStoreSetAside"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayDropping"}', value: 1 }
  - name: the exporter of a fleet loses its broker, then dies
    interval: 1m
    input_series:
      - { series: 'tidegate_fleet_connected{job="fleet", instance="f"}', values: 0x9 stale }
      - { series: 'up{job="fleet", instance="f"}', values: 1x9 0x20 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="TidegateFleetDeaf"}', value: 1 }
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TidegateFleetDown"}', value: 1 }
  - name: the fleet's exporter is connected and sees no gateway
    interval: 1m
    input_series:
      - { series: 'tidegate_fleet_connected{job="fleet", instance="f"}', values: 1x20 }
    promql_expr_test:
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="TidegateFleetEmpty"}', value: 1 }
  - name: an unpacker cannot take the packs of some sites, and they say so
    interval: 1m
    input_series:
      - { series: 'tidegate_unpack_failing_sites{job="site", instance="a"}', values: 2x20 }
      - { series: 'tidegate_gateway_problem{job="fleet", instance="f", gateway="a", problem="link_no_unpacker"}', values: 1x20 }
      - { series: 'tidegate_gateway_problem{job="fleet", instance="f", gateway="b", problem="link_no_receipt"}', values: 1x20 }
      - { series: 'tidegate_gateway_problem{job="fleet", instance="f", gateway="c", problem="link_unpacker_refuses"}', values: 1x20 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TidegateUnpackFailing"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayNotUnpacked"}', value: 3 }
  - name: unpackers reject packs and messages
    interval: 1m
    input_series:
      - { series: 'tidegate_unpack_dead_letters_total{job="site", instance="a"}', values: 0x9 1x80 }
      - { series: 'tidegate_unpack_dropped_packs_total{job="site", instance="b"}', values: 0x9 1x80 }
      - { series: 'tidegate_unpack_rejected_messages_total{job="site", instance="c"}', values: 0x9 1x80 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="TidegateUnpackRejecting"}', value: 3 }
      - expr: *firing
        eval_time: 80m
        exp_samples: []
  - name: the packs stop coming
    interval: 1m
    input_series:
      - { series: 'tidegate_unpack_packs_total{job="site", instance="a"}', values: 0+5x10 50x70 }
      - { series: 'tidegate_unpack_topics{job="site", instance="a"}', values: 3x80 }
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples: []
      - expr: *firing
        eval_time: 75m
        exp_samples:
          - { labels: '{alertname="TidegateUnpackIdle"}', value: 1 }
  - name: a bridge runs short of its data budget and then exceeds it; one without a budget raises nothing
    interval: 1m
    input_series:
      - { series: 'tidegate_bridge_budget_bytes{instance="a", bridge="dc"}', values: 5000x600 }
      - { series: 'tidegate_bridge_budget_held_seconds{instance="a", bridge="dc"}', values: 0+60x600 }
      - { series: 'tidegate_bridge_data_period_bytes{instance="a", bridge="dc"}', values: 0+10x600 }
      - { series: 'tidegate_bridge_data_period_bytes{instance="a", bridge="lan"}', values: 9000x600 }
      - { series: 'tidegate_gateway_budget_bytes{gateway="g", bridge="dc"}', values: 5000x600 }
      - { series: 'tidegate_gateway_data_forecast_bytes{gateway="g", bridge="dc"}', values: 6000x600 }
      - { series: 'tidegate_gateway_data_period_bytes{gateway="g", bridge="dc"}', values: 0+10x600 }
      - { series: 'tidegate_gateway_data_period_bytes{gateway="g", bridge="lan"}', values: 9000x600 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples: []
      - expr: *firing
        eval_time: 400m
        exp_samples:
          - { labels: '{alertname="TidegateBudgetHolding"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayBudgetShort"}', value: 1 }
      - expr: *firing
        eval_time: 550m
        exp_samples:
          - { labels: '{alertname="TidegateBudgetHolding"}', value: 1 }
          - { labels: '{alertname="TidegateBudgetExceeded"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayBudgetExceeded"}', value: 1 }

  - name: lasting rejections raise an alert while their gateway is up
    interval: 1m
    input_series:
      - { series: 'tidegate_gateway_up{gateway="g"}', values: 1x30 0x30 }
      - { series: 'tidegate_gateway_problem{gateway="g", problem="link_refused"}', values: 1x60 }
      - { series: 'tidegate_gateway_up{gateway="other"}', values: 1x60 }
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="TidegateGatewayRejected"}', value: 1 }
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="TidegateGatewayAway"}', value: 1 }

  - name: two hangs of a disk are one alert, which begins at once
    interval: 1m
    input_series:
      - { series: 'tidegate_problem{instance="a", problem="disk_hangs"}', values: 1 stale _x10 1 stale }
      - { series: 'tidegate_gateway_problem{gateway="g", problem="disk_hangs"}', values: 1 stale _x10 1 stale }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: &disk_hangs
          - { labels: '{alertname="TidegateDiskHangs"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayDiskHangs"}', value: 1 }
      - expr: *firing
        eval_time: 11m
        exp_samples: *disk_hangs
      - expr: *firing
        eval_time: 29m
        exp_samples: []

  - name: a queue rejects all readings for hours, and is cured
    interval: 1m
    input_series:
      - { series: 'tidegate_problem{instance="a", problem="no_room"}', values: 1x180 stale }
      - { series: 'tidegate_problem{instance="a", problem="disk_soon"}', values: 1x180 stale }
      - { series: 'tidegate_degraded{instance="a"}', values: 1x180 0x20 }
      - { series: 'tidegate_bridge_in_messages_total{instance="a"}', values: 7x200 }
      - { series: 'tidegate_gateway_up{gateway="g"}', values: 1x200 }
      - { series: 'tidegate_gateway_degraded{gateway="g"}', values: 1x180 0x20 }
      - { series: 'tidegate_gateway_problem{gateway="g", problem="no_room"}', values: 1x180 stale }
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 170m
        exp_samples:
          - { labels: '{alertname="TidegateBlocked"}', value: 1 }
          - { labels: '{alertname="TidegateDiskFullSoon"}', value: 1 }
          - { labels: '{alertname="TidegateNoTraffic"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayBlocked"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayNoTraffic"}', value: 1 }
      - expr: *firing
        eval_time: 190m
        exp_samples: []

  - name: one rejected device raises nothing, nor does one wrong password at an idle site
    interval: 1m
    input_series:
      - { series: 'tidegate_problem{instance="a", problem="not_allowed"}', values: 1x200 }
      - { series: 'tidegate_degraded{instance="a"}', values: 1x200 }
      - { series: 'tidegate_bridge_in_messages_total{instance="a"}', values: 0+1x200 }
      - { series: 'tidegate_degraded{instance="idle"}', values: 0x139 1x60 }
      - { series: 'tidegate_bridge_in_messages_total{instance="idle"}', values: 0x200 }
      - { series: 'tidegate_gateway_up{gateway="g"}', values: 1x200 }
      - { series: 'tidegate_gateway_degraded{gateway="g"}', values: 1x200 }
      - { series: 'tidegate_gateway_ledger_messages{gateway="g", term="matched"}', values: 1x59 2x59 3x80 }
    promql_expr_test:
      - expr: *firing
        eval_time: 200m
        exp_samples: []

  - name: rejected devices take two hours, also without a bridge, and resent retained values are no traffic
    interval: 1m
    input_series:
      - { series: 'tidegate_degraded{instance="bridged"}', values: 0x59 1x140 }
      - { series: 'tidegate_bridge_in_messages_total{instance="bridged", term="matched"}', values: 0+1x59 60x140 }
      - { series: 'tidegate_bridge_in_messages_total{instance="bridged", term="retained_resent"}', values: 0+1x200 }
      - { series: 'tidegate_sent_messages_total{instance="bridged"}', values: 0+1x200 }
      - { series: 'tidegate_degraded{instance="local"}', values: 0x59 1x140 }
      - { series: 'tidegate_sent_messages_total{instance="local"}', values: 0+1x59 60x140 }
      - { series: 'tidegate_degraded{instance="busy"}', values: 1x200 }
      - { series: 'tidegate_sent_messages_total{instance="busy"}', values: 0+1x200 }
    promql_expr_test:
      - expr: *firing
        eval_time: 175m
        exp_samples: []
      - expr: *firing
        eval_time: 181m
        exp_samples:
          - { labels: '{alertname="TidegateNoTraffic"}', value: 2 }

  - name: reconnects restart no alert of the fleet, and an outage replaces them
    interval: 1m
    input_series:
      - { series: 'tidegate_gateway_up{gateway="g"}', values: 1x7 0 1x7 0 1x7 0x30 }
      - { series: 'tidegate_gateway_problem{gateway="g", problem="link_refused"}', values: 1x60 }
      - { series: 'tidegate_gateway_problem{gateway="g", problem="backlog_full"}', values: 1x60 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TidegateGatewayRejected"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayBlocked"}', value: 1 }
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="TidegateGatewayAway"}', value: 1 }

  - name: a failed reload raises its own alerts, and a needed restart none
    interval: 1m
    input_series:
      - { series: 'tidegate_problem{instance="a", problem="reload_failed"}', values: 1x30 }
      - { series: 'tidegate_problem{instance="b", problem="restart_needed"}', values: 1x30 }
      - { series: 'tidegate_gateway_problem{gateway="g", problem="reload_failed"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TidegateReloadFailed"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayReloadFailed"}', value: 1 }
  - name: an overdue device raises its alerts at once, and they end when it publishes
    interval: 1m
    input_series:
      - { series: 'tidegate_devices_overdue{instance="a"}', values: 0x4 2x4 0x10 }
      - { series: 'tidegate_gateway_problem{gateway="g", problem="devices_overdue"}', values: _x5 1x4 stale }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TidegateDevicesOverdue"}', value: 1 }
          - { labels: '{alertname="TidegateGatewayDevicesOverdue"}', value: 1 }
      - expr: *firing
        eval_time: 12m
        exp_samples: []
