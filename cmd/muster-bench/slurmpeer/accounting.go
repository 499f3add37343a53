package slurmpeer

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
)

const (
	accountingHost    = "dbd"
	accountingAddress = "127.0.0.12"
)

// accountingSettings are the lines of slurm.conf that name slurmdbd.
const accountingSettings = `AccountingStorageType=accounting_storage/slurmdbd
AccountingStorageHost=%[2]s
AccountingStoragePort=%[3]d
AccountingStoragePass=%[1]s/munge.sock
AccountingStorageTRES=gres/gpu
`

const slurmdbdConf = `AuthInfo=socket=%[1]s/munge.sock
DbdHost=%[2]s
DbdAddr=%[3]s
DbdPort=%[4]d
SlurmUser=root
PidFile=%[1]s/dbd.pid
StorageType=accounting_storage/mysql
StorageHost=localhost
StorageUser=root
`

func databaseSocket(dir string) string { return filepath.Join(dir, "db.sock") }

// startAccounting creates a database and starts MariaDB and slurmdbd.
func (c *Cluster) startAccounting(ctx context.Context, port int) error {
	dir, programs := c.config.Dir, c.config.Programs
	// The database is thrown away, so nothing is flushed to disk.
	options := []string{"--no-defaults", "--datadir=" + filepath.Join(dir, "db"), "--innodb-log-file-size=8M",
		"--innodb-flush-log-at-trx-commit=0", "--innodb-flush-method=nosync", "--debug-no-sync", "--innodb-use-native-aio=0"}
	install := exec.CommandContext(ctx, programs["mariadb-install-db"], slices.Concat(options, []string{"--skip-test-db", "--skip-name-resolve"})...)
	install.Env = c.daemons.env
	if output, err := install.CombinedOutput(); err != nil {
		return fmt.Errorf("create the accounting database: %w\n%s", err, output)
	}
	server := slices.Concat([]string{programs["mariadbd"]}, options, []string{"--user=root", "--skip-networking", "--socket=" + databaseSocket(dir)})
	if err := c.startServer(ctx, "unix", databaseSocket(dir), "db", server...); err != nil {
		return err
	}
	return c.startServer(ctx, "tcp", net.JoinHostPort(accountingAddress, strconv.Itoa(port)), accountingHost, programs["slurmdbd"], "-D")
}
