# Alerts for Prometheus: rule_files: ["tidegate.rules.yml"]
groups:
  # From the /metrics of each gateway.
  - name: tidegate
    rules:
      - alert: TidegateLinkAway
        expr: tidegate_link_up == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has had no connection to {{ $labels.link }} for 15 minutes"
          description: "Messages wait on its disk. tidegate status says why the connection fails."
      - alert: TidegateStoreFull
        expr: tidegate_store_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full: new messages are refused"
          description: "What was acknowledged is safe. tidegate queue list shows for whom the most waits."
      - alert: TidegateDropping
        expr: increase(tidegate_dropped_messages_total{cause=~"queue_full_oldest|queue_full_newest"}[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Queues of {{ $labels.instance }} are full and drop messages"
          description: "Their bounds are set in [queue] and [[queue_rule]]."
      - alert: TidegateBridgeDropping
        expr: increase(tidegate_bridge_dropped_messages_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The bridge {{ $labels.bridge }} of {{ $labels.instance }} drops messages: {{ $labels.cause }}"
          description: "tidegate status names the topic and the key to change."
      - alert: TidegateBridgeLate
        expr: tidegate_bridge_oldest_age_seconds > 900
        labels: { severity: warning }
        annotations:
          summary: "A message has waited more than 15 minutes for the bridge {{ $labels.bridge }} of {{ $labels.instance }}"
          description: "tidegate status says whether it is offline, stuck, refused or behind."
      - alert: TidegateParked
        expr: increase(tidegate_link_parked_messages_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.link }} refuses messages of {{ $labels.instance }} for good"
          description: "They lie in the queue dead-letters. tidegate queue peek dead-letters shows them."
      - alert: TidegateStoreSetAside
        expr: tidegate_store_set_aside == 1 or tidegate_store_damaged == 1
        labels: { severity: critical }
        annotations:
          summary: "The store of {{ $labels.instance }} is damaged"
          description: "What could be read serves. tidegate status says what is lost, and tidegate store acknowledge ends this alert."

  # From tidegate fleet --metrics, which knows all gateways.
  - name: tidegate-fleet
    rules:
      - alert: TidegateGatewayAway
        expr: tidegate_gateway_up == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.gateway }} has been away for 15 minutes"
      - alert: TidegateGatewayDiskFullSoon
        expr: tidegate_gateway_disk_full_in_seconds < 7 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.gateway }} is full in {{ $value | humanizeDuration }}"
      - alert: TidegateGatewayDiskFull
        expr: tidegate_gateway_problem{problem="disk_full"} == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.gateway }} is full: new messages are refused"
      - alert: TidegateGatewayDropping
        expr: delta(tidegate_gateway_dropped_messages[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Queues of {{ $labels.gateway }} are full and drop messages"
      - alert: TidegateGatewayStoreSetAside
        expr: tidegate_gateway_problem{problem=~"store_set_aside|store_damaged"} == 1
        labels: { severity: critical }
        annotations:
          summary: "The store of {{ $labels.gateway }} is damaged"
      - alert: TidegateFleetDeaf
        expr: tidegate_fleet_connected == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "tidegate fleet has no connection to the broker: nothing is known of the gateways"
