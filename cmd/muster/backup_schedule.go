package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/backup/store"
	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const backupScheduleHelp = `Show the backup schedule and the last backups, or change the settings that are given. Admins only.

With a directory as the destination, every controller writes its own backups there. With S3, the leader writes one per interval.
The --s3 options belong to --destination, and their files and variables are read on the controllers.

After a change the command waits for the controllers' first result, and exits with 1 if a backup failed.`

const (
	// outcomeWait bounds the wait for the first result after a change; a controller may be down.
	outcomeWait = 30 * time.Second
	outcomePoll = 200 * time.Millisecond
)

// scheduleFlags are the flags of `muster backup schedule`.
type scheduleFlags struct {
	destination, interval string
	keep, keepDays        uint32
	on, off               bool
	s3                    *store.S3Options
}

func (a *app) backupScheduleCommand() *cobra.Command {
	c := &cobra.Command{Use: "schedule", Short: "Show or change when and where backups are written", Long: backupScheduleHelp, Args: noArguments}
	f := &scheduleFlags{s3: addS3Flags(c)}
	c.Flags().StringVar(&f.destination, "destination", "", "`place` for backups: an absolute directory, s3://BUCKET/PREFIX, or \"default\"")
	c.Flags().StringVar(&f.interval, "interval", "", "`time` between backups, such as 30m, 6h or 1d (initially 1h)")
	c.Flags().Uint32Var(&f.keep, "keep", 0, "`number` of newest backups to keep (initially 24)")
	c.Flags().Uint32Var(&f.keepDays, "keep-days", 0, "also keep the last backup of this many `days` (initially 7)")
	c.Flags().BoolVar(&f.on, "on", false, "turn scheduled backups on")
	c.Flags().BoolVar(&f.off, "off", false, "turn scheduled backups off; existing backups stay")
	c.RunE = func(c *cobra.Command, _ []string) error {
		change, err := f.toChange(c.Flags().Changed)
		if err != nil {
			return err
		}
		if proto.Size(change) == 0 {
			return a.showBackupSchedule(c.Context())
		}
		return a.changeBackupSchedule(c.Context(), change)
	}
	return c
}

// toChange returns a schedule in which only the given settings are set.
func (f *scheduleFlags) toChange(isGiven func(flag string) bool) (*apiv1.BackupSchedule, error) {
	change := &apiv1.BackupSchedule{}
	switch {
	case f.on && f.off:
		return nil, usagef("give either --on or --off")
	case f.on || f.off:
		change.Disabled = &f.off
	}
	if isGiven("keep") {
		change.Keep = &f.keep
	}
	if isGiven("keep-days") {
		change.KeepDays = &f.keepDays
	}
	if isGiven("interval") {
		seconds, err := parseBackupInterval(f.interval)
		if err != nil {
			return nil, err
		}
		change.IntervalS = &seconds
	}
	switch {
	case isGiven("destination") && f.destination == "":
		return nil, usagef("--destination is empty: give an absolute directory, s3://BUCKET/PREFIX, or \"default\"")
	case f.destination == "default":
		change.Destination = f.s3.Destination("")
	case f.destination != "":
		change.Destination = f.s3.Destination(f.destination)
	case *f.s3 != store.S3Options{}:
		return nil, usagef("the --s3 options are stored with the destination: give --destination and all of them together")
	}
	return change, nil
}

// parseBackupInterval reads a Go duration or a number of days, and returns seconds.
func parseBackupInterval(text string) (uint32, error) {
	interval, err := time.ParseDuration(text)
	if number, isDays := strings.CutSuffix(text, "d"); isDays {
		var days uint64
		days, err = strconv.ParseUint(number, 10, 16)
		interval = time.Duration(days) * 24 * time.Hour
	}
	if err != nil || interval < time.Second {
		return 0, usagef("invalid --interval %q: give a positive time with a unit, such as 30m, 6h or 1d; --off turns backups off", text)
	}
	return uint32(min(interval/time.Second, math.MaxUint32)), nil
}

func (a *app) getBackupStatus(ctx context.Context) (*apiv1.GetBackupStatusResponse, error) {
	c, err := a.open(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	status, err := c.Backups().GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{})
	return status, explainOldControllers(err)
}

func (a *app) showBackupSchedule(ctx context.Context) error {
	status, err := a.getBackupStatus(ctx)
	if err != nil {
		return err
	}
	return a.printBackupStatus(status)
}

func (a *app) changeBackupSchedule(ctx context.Context, change *apiv1.BackupSchedule) error {
	c, err := a.open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Backups().ChangeBackups(ctx, &apiv1.ChangeBackupsRequest{
		RequestId: client.NewRequestID(),
		Change:    &apiv1.ChangeBackupsRequest_Schedule{Schedule: change},
	})
	if err != nil {
		return explainOldControllers(err)
	}
	status, err := awaitBackupOutcomes(ctx, c)
	if err != nil {
		return err
	}
	if err := a.printBackupStatus(status); err != nil {
		return err
	}
	if slices.ContainsFunc(status.Outcomes, func(o *apiv1.BackupOutcome) bool { return o.FailureMessage != "" }) {
		return errors.New("the schedule was changed, but backups fail; the controllers keep trying")
	}
	return nil
}

// awaitBackupOutcomes returns the status once every place has reported, or after outcomeWait.
func awaitBackupOutcomes(ctx context.Context, c *client.Client) (*apiv1.GetBackupStatusResponse, error) {
	isPending := func(o *apiv1.BackupOutcome) bool { return o.Last == nil && o.FailureMessage == "" }
	deadline := time.Now().Add(outcomeWait)
	for {
		status, err := c.Backups().GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{})
		if err != nil || !slices.ContainsFunc(status.Outcomes, isPending) || time.Now().After(deadline) {
			return status, err
		}
		if !wake.Sleep(ctx, outcomePoll) {
			return status, nil
		}
	}
}

func (a *app) printBackupStatus(status *apiv1.GetBackupStatusResponse) error {
	if a.json {
		return a.printJSON(status)
	}
	schedule := status.Schedule
	f := &fields{}
	switch {
	case schedule.GetDisabled():
		f.add("Schedule", "off")
	case status.Recipient == "":
		f.add("Schedule", "off until the cluster has a recovery key: run `muster backup key create`")
	default:
		f.add("Schedule", "on")
	}
	f.add("Interval", "%s", formatBackupInterval(schedule.GetIntervalS()))
	f.add("Retention", "the newest %d, and the last backup of %d days", schedule.GetKeep(), schedule.GetKeepDays())
	destination := schedule.GetDestination()
	f.add("Destination", "%s", cmp.Or(destination.GetLocation(), "the default directory of each controller"))
	f.add("S3 endpoint", "%s", destination.GetS3Endpoint())
	f.add("S3 region", "%s", destination.GetS3Region())
	f.add("S3 CA", "%s", destination.GetS3CaFile())
	f.add("S3 credentials", "%s", destination.GetS3CredentialsFile())
	if destination.GetS3InstanceCredentials() {
		f.add("S3 credentials", "instance metadata")
	}
	f.add("Key", "%s", status.Recipient)
	f.add("Cluster id", "%s", status.ClusterId)
	f.add("Last backup", "%s", describeStoredBackup(status.Last))
	for _, outcome := range status.Outcomes {
		f.add("On "+cmp.Or(outcome.Controller, "S3"), "%s", describeStoredBackup(outcome.Last))
	}
	for _, alarm := range status.Alarms {
		f.add("Alarm", "%s", alarm)
	}
	f.write(a.out)
	return nil
}

func describeStoredBackup(stored *apiv1.StoredBackup) string {
	if stored == nil {
		return "none yet"
	}
	location := stored.Location
	if stored.Host != "" {
		location = stored.Host + ":" + location
	}
	return fmt.Sprintf("%s, %s, %s", moment(stored.Time), formatBackupSize(int64(stored.SizeBytes)), location)
}

func formatBackupInterval(seconds uint32) string {
	switch {
	case seconds%3600 == 0:
		return fmt.Sprintf("%dh", seconds/3600)
	case seconds%60 == 0:
		return fmt.Sprintf("%dm", seconds/60)
	}
	return fmt.Sprintf("%ds", seconds)
}
