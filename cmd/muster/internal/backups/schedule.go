package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/backup/store"
	"github.com/muster-hpc/muster/ops/host/wake"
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

func backupScheduleCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{Use: "schedule", Short: "Show or change when and where backups are written", Long: backupScheduleHelp, Args: cli.NoArguments}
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
			return showBackupSchedule(c.Context(), a)
		}
		return a.WithClient(c.Context(), func(api *client.Client) error { return changeBackupSchedule(c.Context(), a, api, change) })
	}
	return c
}

// toChange returns a schedule in which only the given settings are set.
func (f *scheduleFlags) toChange(isGiven func(flag string) bool) (*apiv1.BackupSchedule, error) {
	change := &apiv1.BackupSchedule{}
	switch {
	case f.on && f.off:
		return nil, cli.Usagef("give either --on or --off")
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
		return nil, cli.Usagef("--destination is empty: give an absolute directory, s3://BUCKET/PREFIX, or \"default\"")
	case f.destination == "default":
		change.Destination = f.s3.Destination("")
	case f.destination != "":
		change.Destination = f.s3.Destination(f.destination)
	case *f.s3 != store.S3Options{}:
		return nil, cli.Usagef("the --s3 options are stored with the destination: give --destination and all of them together")
	}
	return change, nil
}

// parseBackupInterval reads a Go duration or a number of days, and returns seconds.
func parseBackupInterval(text string) (uint32, error) {
	interval, err := cli.ParseDurationOrDays(text)
	if err != nil || interval < time.Second {
		return 0, cli.Usagef("invalid --interval %q: give a positive time with a unit, such as 30m, 6h or 1d; --off turns backups off", text)
	}
	return uint32(min(interval/time.Second, math.MaxUint32)), nil
}

func getBackupStatus(ctx context.Context, a *cli.App) (status *apiv1.GetBackupStatusResponse, err error) {
	err = a.WithClient(ctx, func(api *client.Client) error {
		status, err = api.Backups().GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{})
		return err
	})
	return status, err
}

func showBackupSchedule(ctx context.Context, a *cli.App) error {
	status, err := getBackupStatus(ctx, a)
	if err != nil {
		return err
	}
	return printBackupStatus(a, status)
}

func changeBackupSchedule(ctx context.Context, a *cli.App, c *client.Client, change *apiv1.BackupSchedule) error {
	_, err := c.Backups().ChangeBackups(ctx, &apiv1.ChangeBackupsRequest{
		RequestId: client.NewRequestID(),
		Change:    &apiv1.ChangeBackupsRequest_Schedule{Schedule: change},
	})
	if err != nil {
		return err
	}
	status, err := awaitBackupOutcomes(ctx, c)
	if err != nil {
		return err
	}
	if err := printBackupStatus(a, status); err != nil {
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

func printBackupStatus(a *cli.App, status *apiv1.GetBackupStatusResponse) error {
	if a.JSON {
		return a.PrintJSON(status)
	}
	schedule := status.Schedule
	f := &cli.Fields{}
	switch {
	case schedule.GetDisabled():
		f.Add("Schedule", "off")
	case status.Recipient == "":
		f.Add("Schedule", "off until the cluster has a recovery key: run `muster backup key create`")
	default:
		f.Add("Schedule", "on")
	}
	f.Add("Interval", "%s", describe.Interval(schedule.GetIntervalS()))
	f.Add("Retention", "the newest %d, and the last backup of %d days", schedule.GetKeep(), schedule.GetKeepDays())
	destination := schedule.GetDestination()
	f.Add("Destination", "%s", cmp.Or(destination.GetLocation(), "the default directory of each controller"))
	f.Add("S3 endpoint", "%s", destination.GetS3Endpoint())
	f.Add("S3 region", "%s", destination.GetS3Region())
	f.Add("S3 CA", "%s", destination.GetS3CaFile())
	f.Add("S3 credentials", "%s", destination.GetS3CredentialsFile())
	if destination.GetS3InstanceCredentials() {
		f.Add("S3 credentials", "instance metadata")
	}
	f.Add("Key", "%s", status.Recipient)
	f.Add("Cluster id", "%s", status.ClusterId)
	f.Add("Last backup", "%s", describeStoredBackup(status.Last))
	for _, outcome := range status.Outcomes {
		f.Add("On "+cmp.Or(outcome.Controller, "S3"), "%s", describeStoredBackup(outcome.Last))
	}
	for _, alarm := range status.Alarms {
		f.Add("Alarm", "%s", alarm)
	}
	f.Write(a.Out)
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
	return fmt.Sprintf("%s, %s, %s", describe.Timestamp(stored.Time), humanize.IBytes(stored.SizeBytes), location)
}
