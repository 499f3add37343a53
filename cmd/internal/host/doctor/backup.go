package doctor

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// maxUnscheduledAge is how old the last backup may be where a site takes backups by its own means.
const maxUnscheduledAge = 24 * time.Hour

// checkBackups judges the age and the place of the last backup. err is the error of asking for the status.
func checkBackups(c *check, status *apiv1.GetBackupStatusResponse, err error, controllers int, now time.Time) string {
	const schedule = "see `muster backup schedule` and docs/operator/backup.md"
	switch {
	case err != nil && connect.CodeOf(err) == connect.CodePermissionDenied:
		c.skip("only an admin may see the backups", "run this command as root on a trusted host")
		return ""
	case err != nil:
		c.warn("the controllers report no backups: "+errdetail.Sentence(err), "upgrade them if they are older than this command")
		return ""
	case status.Recipient == "":
		c.fail("no backups are scheduled, because the cluster has no recovery key",
			"run `muster backup key create`; it needs a finalized upgrade")
		return ""
	}
	for _, alarm := range status.Alarms {
		c.fail(alarm, schedule)
	}
	last := cmp.Or(newestScheduled(status), status.Last)
	if last == nil {
		c.warn("no backup has been taken yet", "run `muster backup create FILE`, or wait for the first scheduled one")
		return ""
	}
	age := max(0, now.Sub(last.Time.AsTime())).Round(time.Second)
	description := fmt.Sprintf("the last backup is %v old, at %s", age, last.Location)
	if last.Host != "" {
		description += " on " + last.Host
	}
	isScheduled := !status.Schedule.GetDisabled()
	switch {
	case isScheduled:
	case age > maxUnscheduledAge:
		c.fail(description+", and the schedule is off", schedule)
	case last.Recipient != status.Recipient:
		c.warn(description+", and the cluster's recovery key does not open it", "run `muster backup create FILE`")
	default:
		c.warn(description+"; the schedule is off, so no controller checks that it is still there", "run `muster backup verify` on it")
	}
	if isScheduled && !strings.HasPrefix(status.Schedule.GetDestination().GetLocation(), "s3://") {
		where := "on the controllers"
		if controllers == 1 {
			where = "on the only controller"
		}
		c.warn(description+"; scheduled backups are kept "+where+", and are lost with that storage",
			"send them to S3 with `muster backup schedule`, unless the directory is on other storage or is copied there")
	}
	return description
}

// newestScheduled returns the newest backup that a controller watches, or nil. A manual one may have been moved or deleted.
func newestScheduled(status *apiv1.GetBackupStatusResponse) (newest *apiv1.StoredBackup) {
	for _, outcome := range status.Outcomes {
		if outcome.Last.GetTime().AsTime().After(newest.GetTime().AsTime()) {
			newest = outcome.Last
		}
	}
	return newest
}
