package controllermetrics

import (
	"strings"

	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
)

var (
	featureLevel = metrics.Family{Name: "muster_feature_level", Help: "Feature level of the cluster."}

	attemptFailures  = metrics.Family{Name: "muster_attempt_failures_total", Help: "Attempts that failed."}
	recoveries       = metrics.Family{Name: "muster_recoveries_total", Help: "Jobs that ran again after a failure."}
	recoveryDuration = metrics.Family{Name: "muster_recovery_duration_seconds", Help: "Time from a failure until the job ran again."}

	backupTime     = metrics.Family{Name: "muster_backup_last_success_timestamp_seconds", Help: "When the newest backup was taken; 0 if there is none."}
	backupSize     = metrics.Family{Name: "muster_backup_size_bytes", Help: "Size of the newest backup."}
	backupInterval = metrics.Family{Name: "muster_backup_interval_seconds", Help: "Time between scheduled backups; 0 if none are scheduled."}
	backupFailing  = metrics.Family{Name: "muster_backup_failing_destinations", Help: "Destinations at which the last scheduled backup failed."}

	earliestExpiry = metrics.Family{Name: "muster_certificate_earliest_expiry_timestamp_seconds", Help: "When the first certificate of any host expires."}
)

// collectCluster reports everything that derives from the replicated state.
func collectCluster(batch *metrics.Batch, view *fsm.View) {
	if !view.Bootstrapped() {
		return
	}
	batch.Gauge(featureLevel, float64(view.Level()))
	collectNodes(batch, view)
	collectPools(batch, view)
	running := collectQueue(batch, view)
	collectRunningJobs(batch, view, running)
	collectRecoveries(batch, view)
	collectBackups(batch, view)
	collectHostCertificates(batch, view)
	collectWebhooks(batch, view)
}

// enumLabel turns FAILURE_CLASS_USER_CODE into user_code.
func enumLabel(key, name, prefix string) attribute.KeyValue {
	return attribute.String(key, strings.ToLower(strings.TrimPrefix(name, prefix)))
}

func collectRecoveries(batch *metrics.Batch, view *fsm.View) {
	if !view.Bootstrapped() {
		return // zeros would claim that nothing has failed
	}
	var bounds []float64
	for _, bound := range recovery.DurationBoundsS() {
		bounds = append(bounds, float64(bound))
	}
	for _, class := range recovery.CountedClasses() {
		label := enumLabel("class", class.String(), "FAILURE_CLASS_")
		totals := view.RecoveryTotals(class)
		counts := recovery.RecoveriesByDuration(totals)
		var recovered uint64
		for _, count := range counts {
			recovered += count
		}
		batch.ReplicatedCounter(attemptFailures, float64(totals.GetFailures()), label)
		batch.ReplicatedCounter(recoveries, float64(recovered), label)
		batch.ReplicatedHistogram(recoveryDuration, bounds, counts, float64(totals.GetRecoveryMs())/1000, label)
	}
}

func collectBackups(batch *metrics.Batch, view *fsm.View) {
	backups, schedule := view.Backups(), view.BackupSchedule()
	batch.Gauge(backupTime, float64(backups.GetLast().GetTime().GetSeconds()))
	batch.Gauge(backupSize, float64(backups.GetLast().GetSizeBytes()))
	var intervalS uint32
	failing := 0
	if backups.GetKey() != nil && !schedule.GetDisabled() {
		intervalS = schedule.GetIntervalS()
		for _, outcome := range backups.Outcomes {
			isInUse := outcome.Controller == "" || records.IsControllerName(view, outcome.Controller)
			if isInUse && outcome.FailureMessage != "" {
				failing++
			}
		}
	}
	batch.Gauge(backupInterval, float64(intervalS))
	batch.Gauge(backupFailing, float64(failing))
}

// collectHostCertificates covers hosts that are down or not scraped.
func collectHostCertificates(batch *metrics.Batch, view *fsm.View) {
	var earliest int64
	for entry := range view.Entries(state.EntryCertificate) {
		report := entry.GetHostCertificate()
		expiry := report.GetExpireTime().GetSeconds()
		isEarlier := expiry != 0 && (earliest == 0 || expiry < earliest)
		isOff := pools.IsOff(view.NodeByName(report.Name))
		if isEarlier && !isOff && identity.ReportedCertificate(view, report.Name, report.Controller) != nil {
			earliest = expiry
		}
	}
	if earliest != 0 {
		batch.Gauge(earliestExpiry, float64(earliest))
	}
}
