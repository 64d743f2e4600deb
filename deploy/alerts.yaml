# Alert rules for one Prometheus that scrapes all nodes with job="ballot", as in prometheus.yaml.
groups:
  - name: ballot
    rules:
      - alert: NothingScraped
        expr: absent(up{job="ballot"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus is not scraping any node, so no other alert can fire"
          action: "List the nodes in prometheus.yaml, with `job_name: ballot`."
      - alert: NodeDown
        expr: up{job="ballot"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          action: "Start it within five minutes, or its copies will be rebuilt on other nodes."
      - alert: ElectionWithoutWriter
        # A sleeping election needs no writer.
        expr: >-
          max(ballot_elections - ballot_sleeping_elections)
          - (sum(ballot_writer) or vector(0)) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} elections cannot accept ballots"
          action: "`ballot status` lists them. etcd and three copies of each election must be running."
      - alert: CopiesMissing
        expr: min by (election) (ballot_complete_copies) < 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.election }} has only {{ $value }} of 5 complete copies"
          action: "Do not switch off any more machines. `ballot status KEY` shows which copies are missing."
      - alert: CopiesUnreachable
        expr: sum(ballot_unreachable_copies) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} copies are on unreachable machines"
          action: "Do not switch off any more machines. `ballot nodes list` shows which nodes are away."
      - alert: JournalLate
        expr: time() - ballot_journal_saved_at > 60
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not written its journal for {{ $value | humanizeDuration }}"
          action: "Check the disk: it is full or slow. An election stops if three of its nodes cannot write."
      - alert: JournalMissing
        expr: up{job="ballot"} == 1 unless on (instance) ballot_journal_saved_at
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not written its journal since it started"
          action: "`journalctl -u ballot-node` shows why. Elections continue in the meantime."
      - alert: CertificateExpires
        expr: ballot_certificate_expires_at - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the certificate of {{ $labels.instance }} or its authority expires in {{ $value | humanizeDuration }}"
          action: "Renew it before it expires: without a valid certificate, the node cannot connect to others."
      - alert: SlowCommits
        expr: >-
          sum(rate(ballot_commit_seconds_total[5m])) / sum(rate(ballot_commits_total[5m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "followers are taking {{ $value | humanizeDuration }} to acknowledge a ballot"
          action: "Check the network between the data centres and the CPU load on the nodes."
      - alert: ProcessStuck
        expr: otp_warning{kind="stuck_worker"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.child }} on {{ $labels.node }} is not answering calls"
          action: "Check the disk and the CPU load on that machine. If the process stays stuck, restart the node."
      - alert: ProcessesFailAgainAndAgain
        # The first value of a series is 1, which does not count as an increase.
        expr: >-
          increase(otp_supervisor_gave_up_total[10m]) > 0
          or (otp_supervisor_gave_up_total > 0 unless otp_supervisor_gave_up_total offset 10m)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.supervisor }} on {{ $labels.node }} gave up"
          action: "`journalctl -u ballot-node` on that machine shows why."
