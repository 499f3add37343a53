package bench

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/store"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// backupTargetS is the target for a backup and for a restore, in seconds.
	backupTargetS = 60
	// backupSpareJobs is the capacity for the jobs that are submitted while rates are measured.
	backupSpareJobs = 2_000_000
	// restoreTimeout ends a restored controller that hangs; it is ten times the target.
	restoreTimeout = 10 * time.Minute
)

// backupRun is the benchmark "backup".
type backupRun struct {
	*run
	apis []*client.Client
	key  *backup.RecoveryKey
	file string
	// submitted counts the jobs of the background load.
	submitted atomic.Int64
}

// backupAndRestore measures a backup under load, what it costs submissions, and a restore.
func backupAndRestore(ctx context.Context, r *run) (err error) {
	b := &backupRun{run: r, file: filepath.Join(r.dir, "bench"+store.Extension)}
	if b.key, err = backup.NewRecoveryKey(); err != nil {
		return err
	}
	if b.apis, err = r.clients(ctx); err != nil {
		return err
	}
	defer closeAll(b.apis)
	r.say("submitting %d jobs", r.Jobs)
	if err := b.fillQueue(ctx); err != nil {
		return err
	}
	if err := b.underLoad(ctx, b.measureBackups); err != nil {
		return err
	}
	// A restore follows the loss of the controllers, and needs their memory.
	if err := r.cluster.Down(); err != nil {
		return err
	}
	return b.measureRestores(ctx)
}

func (b *backupRun) fillQueue(ctx context.Context) error {
	if err := changeSettings(ctx, b.apis[0], &apiv1.Settings{MaxActiveJobs: uint32(b.Jobs + backupSpareJobs)}); err != nil {
		return err
	}
	_, err := parallel(ctx, queueCallers, func(ctx context.Context, caller int) (int, error) {
		for first := caller * queueBatch; first < b.Jobs; first += queueCallers * queueBatch {
			count := min(queueBatch, b.Jobs-first)
			if err := submitMany(ctx, b.apis[caller%connections], count, fmt.Sprint("sweep-", first), true); err != nil {
				return 0, err
			}
		}
		return 0, nil
	})
	return err
}

// underLoad runs measure while all clients submit one job per call.
func (b *backupRun) underLoad(ctx context.Context, measure func(context.Context) error) error {
	var finished atomic.Bool
	_, err := parallel(ctx, b.Clients+1, func(ctx context.Context, caller int) (int, error) {
		if caller == b.Clients {
			defer finished.Store(true)
			return 0, measure(ctx)
		}
		for !finished.Load() {
			if err := submitMany(ctx, b.apis[caller%connections], 1, "load", true); err != nil {
				return 0, err
			}
			b.submitted.Add(1)
		}
		return 0, nil
	})
	return err
}

// measureBackups compares the rate during each backup with the mean of the rates before and after it.
func (b *backupRun) measureBackups(ctx context.Context) error {
	idle := func() error { return rest(ctx, time.Duration(b.Seconds)*time.Second) }
	var archive store.Archive
	var durations, baselines, rates, percentages []float64
	before, err := b.rateDuring(idle)
	if err != nil {
		return err
	}
	for i := range b.Repeat {
		b.say("backup %d of %d", i+1, b.Repeat)
		began := time.Now()
		during, err := b.rateDuring(func() (err error) {
			archive, err = b.saveBackup(ctx)
			return err
		})
		if err != nil {
			return err
		}
		durations = append(durations, time.Since(began).Seconds())
		after, err := b.rateDuring(idle)
		if err != nil {
			return err
		}
		baseline := (before + after) / 2
		if baseline == 0 {
			return errors.New("no submission was acknowledged outside the backup; raise --seconds")
		}
		baselines = append(baselines, baseline)
		rates = append(rates, during)
		percentages = append(percentages, 100*during/baseline)
		before = after
	}
	b.tell("job_records", "jobs", float64(archive.Header.Counts.Jobs))
	b.tell("size", "MB", float64(archive.Size)/1e6)
	b.add("backup", "s", backupTargetS, false, durations)
	b.tell("submissions_baseline", "1/s", baselines...)
	b.tell("submissions_during_backup", "1/s", rates...)
	b.add("rate_kept", "%", 50, true, percentages)
	return nil
}

// rateDuring returns the submissions per second while an action runs.
func (b *backupRun) rateDuring(action func() error) (float64, error) {
	began, before := time.Now(), b.submitted.Load()
	err := action()
	return float64(b.submitted.Load()-before) / time.Since(began).Seconds(), err
}

// saveBackup does what `muster backup create` does.
func (b *backupRun) saveBackup(ctx context.Context) (store.Archive, error) {
	target, err := store.OpenTarget(ctx, b.file, store.S3Options{})
	if err != nil {
		return store.Archive{}, err
	}
	content, err := b.apis[0].StreamBackup(ctx, b.key.BackupKey())
	if err != nil {
		return store.Archive{}, err
	}
	defer content.Close()
	return target.Save(ctx, content)
}

func (b *backupRun) measureRestores(ctx context.Context) error {
	var durations []float64
	for i := range b.Repeat {
		b.say("restore %d of %d", i+1, b.Repeat)
		dir := filepath.Join(b.dir, "restored")
		took, err := b.restoreAndStart(ctx, dir)
		if err != nil {
			return err
		}
		durations = append(durations, took.Seconds())
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	b.add("restore", "s", backupTargetS, false, durations)
	return nil
}

// restoreAndStart builds a data directory as `muster backup restore` does, and starts a controller in it. It returns the time
// until that controller has answered a linearizable read.
func (b *backupRun) restoreAndStart(ctx context.Context, dir string) (time.Duration, error) {
	began := time.Now()
	addresses, err := subprocess.FreeAddresses(2)
	if err != nil {
		return 0, err
	}
	raftAddress, apiAddress := addresses[0], addresses[1]
	member := &apiv1.Member{Name: "c1", RaftAddress: raftAddress, ApiAddress: apiAddress}
	jobs, err := b.restore(dir, member)
	if err != nil {
		return 0, err
	}
	identity, err := issueIdentity(member.Name, filepath.Join(dir, "tls"))
	if err != nil {
		return 0, err
	}
	stop, err := b.startController(ctx, dir, member)
	if err != nil {
		return 0, err
	}
	defer stop()
	api := client.OpenDirect(client.Direct{
		Controllers: []string{apiAddress}, TLS: identity.ClientTLS(rpc.RoleController, ""), Timeout: restoreTimeout, Patient: true,
	})
	defer api.Close()
	cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return 0, fmt.Errorf("ask the restored controller: %w", err)
	}
	if found := int(cluster.JobsByState["PENDING"]); found != jobs || found < b.Jobs {
		return 0, fmt.Errorf("the restored controller has %d jobs; the backup has %d, and at least %d were submitted", found, jobs, b.Jobs)
	}
	return time.Since(began), nil
}

func issueIdentity(name, dir string) (*pki.Identity, error) {
	ca, err := pki.NewCA("bench")
	if err != nil {
		return nil, err
	}
	identity, err := ca.Issue(name, rpc.RoleController)
	if err != nil {
		return nil, err
	}
	return identity, identity.Save(dir)
}

// startController returns when the controller says that it is ready.
func (r *run) startController(ctx context.Context, dir string, member *apiv1.Member, flags ...string) (stop func(), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	command := exec.CommandContext(ctx, filepath.Join(cmp.Or(r.Bin, filepath.Dir(self)), "muster-controller"),
		"--name", member.Name, "--dir", dir, "--listen", member.ApiAddress, "--raft", member.RaftAddress)
	command.Args = append(command.Args, flags...)
	var log bytes.Buffer
	command.Stderr = &log
	output, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	stop = func() {
		cancel()
		_ = command.Wait() // reports the kill
	}
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		stop()
		return nil, fmt.Errorf("the restored controller did not start:\n%s", &log)
	}
	return stop, nil
}

// restore returns the number of jobs in the backup.
func (b *backupRun) restore(dir string, member *apiv1.Member) (int, error) {
	file, err := os.Open(b.file)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	contents, err := backup.Load(file, b.key, backup.LoadOptions{})
	if err != nil {
		return 0, err
	}
	_, err = replica.Restore(contents.Machine, replica.Restoration{Dir: dir, Member: member, Source: b.file})
	return contents.Manifest.Counts.Jobs, err
}
