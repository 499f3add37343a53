package hostrun

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// recoveryKeyPath is where the operator fetches the recovery key.
func (c *controllerHost) recoveryKeyPath() string {
	return filepath.Join(filepath.Dir(c.controller.Dir), "recovery-key")
}

// appliedFilePath holds the text of the cluster file that the first controller applied before the cluster kept a record of that.
// It exists once the cluster has a recovery key.
func (c *controllerHost) appliedFilePath() string {
	return filepath.Join(filepath.Dir(c.controller.Dir), "applied-cluster.yaml")
}

// setUpCluster gives a new cluster its recovery key.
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
