package main

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/schedule"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/rpc/server"
)

func (c *controller) backupAuthor() backup.Controller {
	return backup.Controller{Name: c.options.name, TLSDir: filepath.Join(c.options.dir, "tls"), History: c.history}
}

// defaultBackupDir lies outside an installed controller's data directory, so that emptying that one loses no backups.
func defaultBackupDir(dataDir string) (string, error) {
	dataDir, err := filepath.Abs(dataDir)
	if err != nil {
		return "", err
	}
	if root, isInstalled := strings.CutSuffix(dataDir, hostlayout.Layout{}.ControllerDir()); isInstalled {
		return hostlayout.Layout{Root: root}.BackupDir(), nil
	}
	return filepath.Join(dataDir, "backups"), nil
}

// writeScheduledBackups runs until ctx ends.
func (c *controller) writeScheduledBackups(ctx context.Context) error {
	dir, err := defaultBackupDir(c.options.dir)
	if err != nil {
		return err
	}
	scheduler := &schedule.Scheduler{
		Cluster:    backupCluster{Server: c.server, member: c.member},
		Controller: c.backupAuthor(),
		DefaultDir: dir,
		MountFile:  filepath.Join(c.options.dir, "backup-mount"),
		Log:        c.log,
	}
	scheduler.Run(ctx)
	return nil
}

// backupCluster is schedule.Cluster.
type backupCluster struct {
	*server.Server
	member *replica.Replica
}

func (c backupCluster) View() *fsm.View { return c.member.View() }
func (c backupCluster) IsLeader() bool  { return c.member.Leader().IsSelf }
