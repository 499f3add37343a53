package hostrun

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/ops/atomicfile"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// Bounds of following the cluster file.
const (
	// fileInterval is the pause between two reads of the file.
	fileInterval = 2 * time.Second
	// refusalPause is the time until a refused file is tried again. The cause, such as a job in a removed partition, may pass.
	refusalPause = time.Minute
)

// recoveryKeyPath is where the operator fetches the recovery key.
func (c *controllerHost) recoveryKeyPath() string {
	return filepath.Join(filepath.Dir(c.controller.Dir), "recovery-key")
}

// appliedFilePath holds the text of the cluster file that was last applied. It exists once the cluster has a recovery key.
func (c *controllerHost) appliedFilePath() string {
	return filepath.Join(filepath.Dir(c.controller.Dir), "applied-cluster.yaml")
}

// setUpCluster gives a new cluster its recovery key, applies the cluster file if it has changed, and goes on following it.
func (c *controllerHost) setUpCluster(ctx context.Context) error {
	if !exists(c.appliedFilePath()) {
		if err := c.retry(ctx, "set the cluster up", c.setUpEmptyVolume); err != nil {
			return err
		}
	}
	if exists(c.recoveryKeyPath()) {
		c.log.Warn("store the recovery key outside the cluster and delete its file; no backup can be restored without it",
			"path", c.recoveryKeyPath())
	}
	if c.options.ClusterFile == "" {
		return nil
	}
	follower := &fileFollower{host: c}
	follower.applyIfChanged(ctx)
	c.background.Go(func() {
		for wake.Sleep(ctx, fileInterval) {
			follower.applyIfChanged(ctx)
		}
	})
	return nil
}

// openAsAdmin connects as this process's user, through the agent.
func (c *controllerHost) openAsAdmin(ctx context.Context) (*client.Client, error) {
	return client.Open(ctx, client.Config{Socket: c.agent.Socket, Patient: true})
}

// setUpEmptyVolume tells a new cluster from a lost volume by the recovery key. After a lost volume the cluster file counts as
// applied, because applying it again would undo what operators have changed since.
func (c *controllerHost) setUpEmptyVolume(ctx context.Context) error {
	api, err := c.openAsAdmin(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	isNewCluster, err := c.ensureRecoveryKey(ctx, api)
	if err != nil {
		return err
	}
	applied := ""
	if !isNewCluster && c.options.ClusterFile != "" {
		if applied, err = textfile.ReadFile(c.options.ClusterFile); err != nil {
			return err
		}
		c.log.Warn("this controller's volume is new, so the cluster file is applied only at its next change; `muster apply -f` applies it now",
			"path", c.options.ClusterFile)
	}
	return atomicfile.WriteDurable(c.appliedFilePath(), []byte(applied), 0o600)
}

// ensureRecoveryKey reports whether the cluster's key is the one on this volume. The key is saved before the cluster learns of it.
func (c *controllerHost) ensureRecoveryKey(ctx context.Context, api *client.Client) (isOwnKey bool, _ error) {
	status, err := api.Backups().GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{})
	if err != nil {
		return false, err
	}
	if status.Recipient != "" && !exists(c.recoveryKeyPath()) {
		return false, nil
	}
	key, err := readOrCreateRecoveryKey(c.recoveryKeyPath())
	if err != nil {
		return false, err
	}
	if status.Recipient != "" {
		return status.Recipient == key.Recipient(), nil
	}
	_, err = api.Backups().ChangeBackups(ctx, &apiv1.ChangeBackupsRequest{
		RequestId: client.NewRequestID(),
		Change:    &apiv1.ChangeBackupsRequest_Key{Key: key.BackupKey()},
	})
	return true, err
}

func readOrCreateRecoveryKey(path string) (*backup.RecoveryKey, error) {
	saved, err := os.ReadFile(path)
	if err == nil {
		return backup.ParseRecoveryKey(string(saved))
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	key, err := backup.NewRecoveryKey()
	if err != nil {
		return nil, err
	}
	text := fmt.Sprintf("# Recovery key. No backup can be restored without it. Keep it secret and outside the cluster.\n# public half: %s\n%s\n",
		key.Recipient(), key.Secret())
	return key, atomicfile.WriteDurable(path, []byte(text), 0o600)
}

// fileFollower applies the cluster file when its content changes.
type fileFollower struct {
	host *controllerHost
	// refusedText is not tried again before retryTime.
	refusedText string
	retryTime   time.Time
	// loggedFailure is the last failure that was logged.
	loggedFailure string
}

func (f *fileFollower) applyIfChanged(ctx context.Context) {
	failure := ""
	if err := f.tryFile(ctx); err != nil && ctx.Err() == nil {
		failure = rpc.Sentence(err)
	}
	if failure != "" && failure != f.loggedFailure {
		f.host.log.Error("the cluster file was not applied; the cluster keeps its configuration", "error", failure)
	}
	f.loggedFailure = failure
}

func (f *fileFollower) tryFile(ctx context.Context) error {
	text, err := textfile.ReadFile(f.host.options.ClusterFile)
	if err != nil {
		return err
	}
	applied, err := os.ReadFile(f.host.appliedFilePath())
	if err != nil || text == string(applied) {
		return err
	}
	if text == f.refusedText && time.Now().Before(f.retryTime) {
		return nil
	}
	err = f.apply(ctx, text, string(applied))
	if err == nil {
		return atomicfile.WriteDurable(f.host.appliedFilePath(), []byte(text), 0o600)
	}
	if code := connect.CodeOf(err); code != connect.CodeUnavailable && code != connect.CodeDeadlineExceeded {
		f.refusedText, f.retryTime = text, time.Now().Add(refusalPause)
	}
	return err
}

func (f *fileFollower) apply(ctx context.Context, text, appliedText string) error {
	file, err := clusterfile.Parse(f.host.options.ClusterFile, text)
	if err != nil {
		return err
	}
	// Without a readable earlier file, nothing is removed.
	previous, _ := clusterfile.Parse(f.host.appliedFilePath(), appliedText)
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	api, err := f.host.openAsAdmin(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	cluster, err := clusterfile.Fetch(ctx, api.Configuration())
	if err != nil {
		return err
	}
	plan, err := file.PlanReplacing(previous, cluster)
	if err != nil {
		return err
	}
	if len(plan.Changes) > 0 {
		const dryRun = false
		if _, err := plan.Send(ctx, api.Configuration(), dryRun); err != nil {
			return err
		}
	}
	f.host.log.Info("applied the cluster file", "path", f.host.options.ClusterFile, "changes", len(plan.Changes))
	return nil
}
