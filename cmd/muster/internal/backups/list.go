package backups

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strconv"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/store"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const backupListHelp = `List the backups in a directory or under an S3 prefix, oldest first. This needs neither the recovery key nor a running
cluster, and reads only the headers: use "muster backup verify" to check a backup.

Without an argument, the destination of the scheduled backups is listed; if no cluster answers, this host's default directory.`

// destinationTimeout keeps a listing quick when the cluster is down, which is when it is needed most.
const destinationTimeout = 3 * time.Second

func backupListCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{Use: "list [DIRECTORY|s3://BUCKET/PREFIX]", Short: "List backups", Long: backupListHelp}
	c.Args = func(c *cobra.Command, args []string) error {
		if len(args) > 1 {
			return cli.Usagef("%s takes one directory or S3 prefix, but got %d arguments", c.CommandPath(), len(args))
		}
		return nil
	}
	s3 := addS3Flags(c)
	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) == 1 {
			return listBackups(c.Context(), a, args[0], *s3)
		}
		destination := findBackupDestination(c.Context(), a)
		if *s3 == (store.S3Options{}) {
			*s3 = store.OptionsOf(destination)
		}
		return listBackups(c.Context(), a, destination.Location, *s3)
	}
	return c
}

// findBackupDestination returns where scheduled backups go, as far as this host can tell.
func findBackupDestination(ctx context.Context, a *cli.App) *apiv1.BackupDestination {
	ctx, cancel := context.WithTimeout(ctx, destinationTimeout)
	defer cancel()
	local := &apiv1.BackupDestination{Location: hostlayout.FromEnvironment().BackupDir()}
	status, err := getBackupStatus(ctx, a)
	if err != nil {
		fmt.Fprintf(a.ErrOut, "muster: the cluster does not say where its backups go; listing %s\n", local.Location)
		return local
	}
	if destination := status.Schedule.GetDestination(); destination.GetLocation() != "" {
		return destination
	}
	// A controller that was not installed with `muster init` or `muster join` has a default of its own.
	for _, outcome := range status.Outcomes {
		if outcome.Last != nil && !isDirectory(local.Location) && isDirectory(path.Dir(outcome.Last.Location)) {
			local.Location = path.Dir(outcome.Last.Location)
		}
	}
	return local
}

func listBackups(ctx context.Context, a *cli.App, location string, s3 store.S3Options) error {
	s, err := store.Open(location, s3)
	if err != nil {
		return err
	}
	archives, err := store.ListArchives(ctx, s)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s does not exist on this host; scheduled backups are on the controllers: see `muster backup schedule`", s.Location(""))
	}
	if err != nil {
		return err
	}
	if a.JSON {
		list := []archiveDescription{}
		for _, archive := range archives {
			list = append(list, describeArchive(archive))
		}
		return a.PrintValue(list)
	}
	if len(archives) == 0 {
		fmt.Fprintf(a.Out, "No backups in %s.\n", s.Location(""))
		return nil
	}
	t := cli.Table{Header: []string{"TIME", "CLUSTER", "REVISION", "JOBS", "SIZE", "KEY", "LOCATION"}, Right: map[int]bool{3: true, 4: true}}
	for _, archive := range archives {
		header, size := archive.Header, humanize.IBytes(uint64(archive.Size))
		if archive.Err != nil {
			t.Add("-", "-", "-", "-", size, "-", fmt.Sprintf("%s (%v)", archive.Location, archive.Err))
			continue
		}
		t.Add(describe.DateTime(header.Time), header.ClusterName, header.Revision(), strconv.Itoa(header.Counts.Jobs), size,
			fmt.Sprintf("%.12s", header.Recipient), archive.Location)
	}
	t.Write(a.Out, a.Colour)
	return nil
}

// archiveDescription is a backup in JSON output. It has either the header's fields or an error.
type archiveDescription struct {
	Location  string `json:"location"`
	SizeBytes int64  `json:"size_bytes"`
	Error     string `json:"error,omitempty"`
	*backup.Header
}

func describeArchive(archive store.Archive) archiveDescription {
	description := archiveDescription{Location: archive.Location, SizeBytes: archive.Size}
	if archive.Err != nil {
		description.Error = archive.Err.Error()
	} else {
		description.Header = &archive.Header
	}
	return description
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}
