# When the alerts of deploy/alerts.yaml come: `promtool test rules tests/promtool/alerts.yaml`.
# Nodes are scraped once a minute, which is the default of Prometheus. `_` is a missing value.
rule_files: [../../deploy/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: Prometheus scrapes no node
    interval: 1m
    input_series:
      - {series: 'up{job="other", instance="x"}', values: 1x20}
    alert_rule_test:
      - alertname: NothingScraped
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: ballot, severity: critical}
            exp_annotations:
              summary: Prometheus is not scraping any node, so no other alert can fire
              action: "List the nodes in prometheus.yaml, with `job_name: ballot`."

  - name: all is well
    interval: 1m
    input_series:
      - {series: 'up{job="ballot", instance="MI-A-1"}', values: 1x20}
      - {series: 'ballot_elections{instance="MI-A-1"}', values: 1x20}
      - {series: 'ballot_sleeping_elections{instance="MI-A-1"}', values: 0x20}
      - {series: 'ballot_writer{instance="MI-A-1", election="lake/site"}', values: 1x20}
      - {series: 'ballot_complete_copies{instance="MI-A-1", election="lake/site"}', values: 5x20}
      - {series: 'ballot_unreachable_copies{instance="MI-A-1"}', values: 0x20}
      - {series: 'ballot_journal_saved_at{instance="MI-A-1"}', values: 0+60x20}
      - {series: 'ballot_certificate_expires_at{instance="MI-A-1"}', values: 2600000x20}
      - {series: 'ballot_commit_seconds_total{instance="MI-A-1"}', values: 0+1x20}
      - {series: 'ballot_commits_total{instance="MI-A-1"}', values: 0+100x20}
      - {series: 'otp_supervisor_gave_up_total{instance="MI-A-1", supervisor="root"}', values: 1x20}
    alert_rule_test:
      - {eval_time: 15m, alertname: NothingScraped}
      - {eval_time: 15m, alertname: NodeDown}
      - {eval_time: 15m, alertname: ElectionWithoutWriter}
      - {eval_time: 15m, alertname: CopiesMissing}
      - {eval_time: 15m, alertname: CopiesUnreachable}
      - {eval_time: 15m, alertname: JournalLate}
      - {eval_time: 15m, alertname: JournalMissing}
      - {eval_time: 15m, alertname: CertificateExpires}
      - {eval_time: 15m, alertname: SlowCommits}
      - {eval_time: 15m, alertname: ProcessesFailAgainAndAgain}

  - name: no election has a writer
    interval: 1m
    input_series:
      - {series: 'ballot_elections{instance="MI-A-1"}', values: 3x20}
      - {series: 'ballot_sleeping_elections{instance="MI-A-1"}', values: 0x20}
      - {series: 'ballot_elections{instance="MI-A-2"}', values: 3x20}
      - {series: 'ballot_sleeping_elections{instance="MI-A-2"}', values: 0x20}
    alert_rule_test:
      - alertname: ElectionWithoutWriter
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 3 elections cannot accept ballots
              action: "`ballot status` lists them. etcd and three copies of each election must be running."

  - name: elections that sleep need no writer
    interval: 1m
    input_series:
      - {series: 'ballot_elections{instance="MI-A-1"}', values: 3x20}
      - {series: 'ballot_sleeping_elections{instance="MI-A-1"}', values: 3x10 2x10}
    alert_rule_test:
      - {eval_time: 10m, alertname: ElectionWithoutWriter}
      - alertname: ElectionWithoutWriter
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 1 elections cannot accept ballots
              action: "`ballot status` lists them. etcd and three copies of each election must be running."

  - name: one of three elections has no writer
    interval: 1m
    input_series:
      - {series: 'ballot_elections{instance="MI-A-1"}', values: 3x20}
      - {series: 'ballot_sleeping_elections{instance="MI-A-1"}', values: 0x20}
      - {series: 'ballot_writer{instance="MI-A-1", election="lake/site"}', values: 1x20}
      - {series: 'ballot_writer{instance="MI-A-2", election="lake/star"}', values: 1x20}
    alert_rule_test:
      - alertname: ElectionWithoutWriter
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 1 elections cannot accept ballots
              action: "`ballot status` lists them. etcd and three copies of each election must be running."

  - name: a supervisor gives up for the first time, and another one for the second time
    interval: 1m
    input_series:
      - series: 'otp_supervisor_gave_up_total{node="MI-A-1", supervisor="root/first"}'
        values: _x5 1x30
      - series: 'otp_supervisor_gave_up_total{node="MI-A-1", supervisor="root/second"}'
        values: 1x24 2x30
    alert_rule_test:
      - alertname: ProcessesFailAgainAndAgain
        eval_time: 7m
        exp_alerts:
          - &first
            exp_labels: {node: MI-A-1, supervisor: root/first, severity: critical}
            exp_annotations:
              summary: root/first on MI-A-1 gave up
              action: "`journalctl -u ballot-node` on that machine shows why."
          - &second
            exp_labels: {node: MI-A-1, supervisor: root/second, severity: critical}
            exp_annotations:
              summary: root/second on MI-A-1 gave up
              action: "`journalctl -u ballot-node` on that machine shows why."
      - {eval_time: 14m, alertname: ProcessesFailAgainAndAgain, exp_alerts: [*first]}
      - {eval_time: 20m, alertname: ProcessesFailAgainAndAgain}
      - {eval_time: 27m, alertname: ProcessesFailAgainAndAgain, exp_alerts: [*second]}

  - name: a node could not write its journal since its start, and another one for five minutes
    interval: 1m
    input_series:
      - {series: 'up{job="ballot", instance="MI-A-1"}', values: 1x20}
      - {series: 'up{job="ballot", instance="MI-A-2"}', values: 1x20}
      - {series: 'ballot_journal_saved_at{instance="MI-A-2"}', values: 0+60x5 300x15}
    alert_rule_test:
      - alertname: JournalMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: ballot, instance: MI-A-1, severity: warning}
            exp_annotations:
              summary: MI-A-1 has not written its journal since it started
              action: "`journalctl -u ballot-node` shows why. Elections continue in the meantime."
      - alertname: JournalLate
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: MI-A-2, severity: warning}
            exp_annotations:
              summary: MI-A-2 has not written its journal for 5m 0s
              action: "Check the disk: it is full or slow. An election stops if three of its nodes cannot write."

  - name: a node is down, copies are missing, and followers are slow
    interval: 1m
    input_series:
      - {series: 'up{job="ballot", instance="MI-A-1"}', values: 0x20}
      - {series: 'ballot_complete_copies{election="lake/site"}', values: 4x20}
      - {series: 'ballot_unreachable_copies{instance="MI-A-2"}', values: 2x20}
      - {series: 'ballot_commit_seconds_total{instance="MI-A-2"}', values: 0+50x20}
      - {series: 'ballot_commits_total{instance="MI-A-2"}', values: 0+100x20}
    alert_rule_test:
      - alertname: NodeDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: ballot, instance: MI-A-1, severity: warning}
            exp_annotations:
              summary: MI-A-1 is not responding
              action: Start it within five minutes, or its copies will be rebuilt on other nodes.
      - alertname: CopiesMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {election: lake/site, severity: warning}
            exp_annotations:
              summary: lake/site has only 4 of 5 complete copies
              action: "Do not switch off any more machines. `ballot status KEY` shows which copies are missing."
      - alertname: CopiesUnreachable
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 2 copies are on unreachable machines
              action: "Do not switch off any more machines. `ballot nodes list` shows which nodes are away."
      - alertname: SlowCommits
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: followers are taking 500ms to acknowledge a ballot
              action: "Check the network between the data centres and the CPU load on the nodes."

  - name: one process is stuck, and another has recovered
    interval: 1m
    input_series:
      - {series: 'otp_warning{node="MI-A-1", child="root/journal", kind="stuck_worker"}', values: 1x10}
      - {series: 'otp_warning{node="MI-A-2", child="root/journal", kind="stuck_worker"}', values: 1 stale}
    alert_rule_test:
      - alertname: ProcessStuck
        eval_time: 3m
        exp_alerts:
          - exp_labels: {node: MI-A-1, child: root/journal, kind: stuck_worker, severity: warning}
            exp_annotations:
              summary: root/journal on MI-A-1 is not answering calls
              action: "Check the disk and the CPU load on that machine. If the process stays stuck, restart the node."

  - name: a certificate expires in ten days
    interval: 1m
    input_series:
      - {series: 'ballot_certificate_expires_at{instance="MI-A-1"}', values: 864600x20}
      - {series: 'ballot_certificate_expires_at{instance="MI-A-2"}', values: 2600000x20}
    alert_rule_test:
      - alertname: CertificateExpires
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: MI-A-1, severity: warning}
            exp_annotations:
              summary: the certificate of MI-A-1 or its authority expires in 10d 0h 0m 0s
              action: "Renew it before it expires: without a valid certificate, the node cannot connect to others."
