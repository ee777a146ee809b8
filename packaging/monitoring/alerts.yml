# Alert rules for Prometheus. Each cluster is one job, whose name begins with "incus"; see docs/how-to/monitoring.md.
groups:
  - name: incusd
    rules:
      - alert: IncusNoQuorum
        expr: max by (job) (incus_cluster_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.job }} has no quorum"
          description: "Containers keep running, but changes are rejected. On any member, run: incus cluster doctor"

      - alert: IncusWritesFail
        expr: incus_cluster_writable == 0 unless on (job) max by (job) (incus_cluster_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No change can be committed through {{ $labels.instance }}"
          description: "The cluster has a leader, but this member's changes fail. On this member, run: incus cluster doctor"

      - alert: IncusNotScraped
        expr: up{job=~"incus.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: "Its daemon is down, or one side does not trust the other's certificate. Check the Prometheus targets page."

      - alert: IncusMemberOffline
        expr: max by (job, member) (incus_cluster_member_info{status="offline"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.member }} is offline"
          description: "It does not respond to the leader's heartbeats. For the cause, run: incus cluster doctor"

      - alert: IncusMemberSlow
        expr: max by (job, member, cause) (incus_cluster_member_slow) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is slow; cause: {{ $labels.cause }}"
          description: "For the measurements and the next step, run: incus cluster doctor"

      - alert: IncusMemberLags
        expr: >-
          max by (job, member) (incus_cluster_member_lag_entries) > 1000
          and on (job, member) incus_cluster_member_info{status="online"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is {{ $value }} entries behind"
          description: "Check its disk, network and log."

      - alert: IncusLeaderChangesOften
        expr: max by (job) (changes(incus_cluster_term[15m])) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The cluster {{ $labels.job }} has frequent leader elections"
          description: "Its voters are overloaded, or lose packets between them. Run: incus cluster doctor"

      - alert: IncusDiskNearlyFull
        expr: >-
          incus_cluster_disk_free_bytes < 2 * 1024^3
          and incus_cluster_disk_free_bytes / incus_cluster_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left for its state directory"
          description: "Free space there: on a full disk only stopping and deleting are certain to work."

      - alert: IncusCertificateExpires
        expr: min by (job, kind) (incus_certificate_expiry_timestamp_seconds) - time() < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} certificate of {{ $labels.job }} has expired or expires within 30 days"
          description: "To see which one, run: incus warning list --all"

      - alert: IncusVersionsDiffer
        expr: count by (job) (count by (job, version) (incus_build_info)) > 1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "The members of {{ $labels.job }} run different versions"
          description: "Finish the upgrade. To list the versions: incus cluster list -c nsv"

      - alert: IncusRolloutStopped
        expr: max by (job) (incus_warnings_new{warning="Rollout stopped"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A rolling reboot or upgrade of {{ $labels.job }} has stopped"
          description: "For the reason and the next step, run: incus cluster rollout show"

      - alert: IncusRequestsFail
        expr: sum by (job, instance) (increase(incus_api_requests_total{code=~"50[0234]", route=~"/1.0.*"}[10m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is failing requests"
          description: "Check its log: journalctl -u incus"

      - alert: IncusPoolOrNetworkUnavailable
        expr: max by (job, warning) (incus_warnings_new{warning=~"(Storage pool|Network) unavailable"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.warning }} in {{ $labels.job }}"
          description: "For details, run: incus cluster doctor"

      - alert: IncusPoolNearlyFull
        expr: incus_storage_pool_used_ratio >= 0.9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            The storage pool {{ $labels.pool }} on {{ $labels.instance }} is {{ $value | humanizePercentage }} full
            ({{ $labels.resource }})
          description: "For its largest users and the next step, run: incus cluster doctor"

      - alert: IncusPoolFailed
        expr: max by (job, pool, member) (incus_storage_pool_failed) == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of the storage pool {{ $labels.pool }} has failed on {{ $labels.member }}"
          description: "For the cause and the next step, run: incus cluster doctor"

      - alert: IncusReplicaDegraded
        expr: max by (job, project, name) (incus_replica_degraded) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replica of {{ $labels.name }} in project {{ $labels.project }} is missing or out of date"
          description: "For details, run: incus replica list --all-projects"

      - alert: IncusInstanceTakenOver
        expr: max by (job) (incus_replica_diverged_copies) > 0
        labels: {severity: warning}
        annotations:
          summary: "A replica in {{ $labels.job }} has taken over, without the latest writes"
          description: "Recover or discard the former owner's copy. Run: incus replica diverged list --all-projects"

      - alert: IncusInstanceUnprotected
        expr: max by (job, project, name) (incus_replica_protected) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} in project {{ $labels.project }} is not protected by automatic failover"
          description: "For the reason, run: incus replica list --all-projects"

      - alert: IncusInstanceDown
        expr: max by (job, project, name) (incus_instance_down) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} in project {{ $labels.project }} should run, and does not"
          description: "For the cause, run: incus info {{ $labels.name }} --project {{ $labels.project }}"

      - alert: IncusInstanceUnhealthy
        expr: max by (job, project, name) (incus_instance_unhealthy) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} in project {{ $labels.project }} fails its health check"
          description: "For the cause, run: incus info {{ $labels.name }} --project {{ $labels.project }}"

      - alert: IncusInstanceRestartsOften
        expr: max by (job, project, name) (incus_instance_restarts) >= 3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} in project {{ $labels.project }} is restarted again and again"
          description: "For the cause, run: incus info {{ $labels.name }} --project {{ $labels.project }}"

      - alert: IncusBackupFailing
        expr: max by (job, project, type, subject, member) (incus_backup_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backups of the {{ $labels.type }} {{ $labels.subject }} in project {{ $labels.project }} fail or are overdue"
          description: "For the cause, run: incus backup status --all-projects"

      - alert: IncusBackupRepositoryProblem
        expr: max by (job, repository) (incus_backup_repository_problems) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backup repository {{ $labels.repository }} needs attention"
          description: "For the cause, run: incus backup repo list"
