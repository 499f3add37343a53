package hostrun

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of following the cluster file.
const (
	// fileInterval is the pause between two reads of the file.
	fileInterval = 2 * time.Second
	// comparisonPause is the time until an unchanged file is compared with the cluster again. The cause of a refusal, such as a
	// job in a removed partition, may have passed, or the feature level may have risen.
	comparisonPause = time.Minute
)

// fileFollower applies the cluster file when its content changes. Every controller has one, because the machine of any may be
// down or may get the file late. The cluster records the applied version with the change itself, and refuses the second of two
// concurrent changes.
type fileFollower struct {
	host *controllerHost
	// comparedDigest is not compared with the cluster again before nextComparison.
	comparedDigest string
	nextComparison time.Time
	// loggedFailure is the last failure that was logged, and loggedOlder the digest of the last version that was passed over.
	loggedFailure, loggedOlder string
}

// followClusterFile returns after the first comparison, so that a new cluster is ready only with its accounts.
func (c *controllerHost) followClusterFile(ctx context.Context) {
	if c.options.ClusterFile == "" {
		return
	}
	follower := &fileFollower{host: c}
	follower.applyIfChanged(ctx)
	c.background.Go(func() {
		for wake.Sleep(ctx, fileInterval) {
			follower.applyIfChanged(ctx)
		}
	})
}

func (f *fileFollower) applyIfChanged(ctx context.Context) {
	failure := ""
	if err := f.tryFile(ctx); err != nil && ctx.Err() == nil {
		failure = errdetail.Sentence(err)
	}
	if failure != "" && failure != f.loggedFailure {
		f.host.log.Error("the cluster file was not applied; the cluster keeps its configuration", "error", failure)
	}
	f.loggedFailure = failure
}

func (f *fileFollower) tryFile(ctx context.Context) error {
	notePath := filepath.Join(filepath.Dir(f.host.controller.Dir), "cluster-file-version.json")
	version, err := readFileVersion(f.host.options.ClusterFile, notePath)
	if err != nil {
		return err
	}
	if version.Digest == f.comparedDigest && time.Now().Before(f.nextComparison) {
		return nil
	}
	err = f.compare(ctx, version)
	if reason := errdetail.Reason(err); reason == "CONFIGURATION_CHANGED" || reason == "ACCOUNTS_CHANGED" {
		return nil // Most likely another controller was faster. The next read finds out.
	}
	if code := connect.CodeOf(err); code != connect.CodeUnavailable && code != connect.CodeDeadlineExceeded {
		f.comparedDigest, f.nextComparison = version.Digest, time.Now().Add(comparisonPause)
	}
	return err
}

// compare applies a version if it is newer than the one in force.
func (f *fileFollower) compare(ctx context.Context, version fileVersion) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	api, err := f.host.openAsAdmin(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	cluster, err := api.Configuration().GetConfiguration(ctx, &apiv1.GetConfigurationRequest{})
	if err != nil {
		return err
	}
	applied := cluster.History.GetFollowedFile()
	switch {
	case applied == nil && f.host.isFirst:
		return f.compareWithVolume(ctx, api, cluster, version)
	case applied == nil, applied.Digest == version.Digest:
		return nil
	case version.ArrivalTime.After(applied.ArrivalTime.AsTime()):
		record := &apiv1.FollowedFile{Digest: version.Digest, ArrivalTime: timestamppb.New(version.ArrivalTime)}
		return f.apply(ctx, api, cluster, version.text, applied.Entries, record)
	}
	if f.loggedOlder != version.Digest {
		f.loggedOlder = version.Digest
		f.host.log.Warn("this copy of the cluster file is not known to be newer than the one in force, and is left out; "+
			"`muster apply -f` applies it", "path", f.host.options.ClusterFile, "in_force_since", applied.ArrivalTime.AsTime())
	}
	return nil
}

// compareWithVolume serves a cluster without a record of the applied version. Only the first controller's volume has that
// version then. The comparison begins the record.
func (f *fileFollower) compareWithVolume(ctx context.Context, api *client.Client, cluster *apiv1.GetConfigurationResponse, version fileVersion) error {
	appliedText, err := os.ReadFile(f.host.appliedFilePath())
	if err != nil {
		return err
	}
	var appliedEntries []string // Without a readable earlier file, nothing is removed.
	if applied, err := clusterfile.Parse(f.host.appliedFilePath(), string(appliedText)); err == nil {
		appliedEntries = applied.RemovableEntries()
	}
	record := &apiv1.FollowedFile{Digest: version.Digest, ArrivalTime: timestamppb.Now()}

	if version.text != string(appliedText) {
		if err := f.apply(ctx, api, cluster, version.text, appliedEntries, record); err != nil {
			return err
		}
		return atomicfile.WriteDurable(f.host.appliedFilePath(), []byte(version.text), 0o600)
	}
	// Applying the file again would undo what operators have changed since.
	record.Entries = appliedEntries
	_, err = api.Configuration().ApplyConfiguration(ctx, &apiv1.ApplyConfigurationRequest{
		RequestId: client.NewRequestID(), Configuration: cluster.Configuration, Expected: cluster.ConfigurationRevision, FollowedFile: record,
	})
	return err
}

// apply replaces the version that had appliedEntries. It completes record and has the cluster store it, unless it is nil.
func (f *fileFollower) apply(ctx context.Context, api *client.Client, cluster *apiv1.GetConfigurationResponse,
	text string, appliedEntries []string, record *apiv1.FollowedFile,
) error {
	file, err := clusterfile.Parse(f.host.options.ClusterFile, text)
	if err != nil {
		return err
	}
	plan, err := file.PlanReplacing(appliedEntries, cluster)
	if err != nil {
		return err
	}
	if record != nil {
		record.Entries = file.RemovableEntries()
		plan.Followed = record
	}
	if len(plan.Changes) > 0 || record != nil {
		const dryRun = false
		if _, err := plan.Send(ctx, api.Configuration(), dryRun); err != nil {
			return err
		}
	}
	f.host.log.Info("applied the cluster file", "path", f.host.options.ClusterFile, "changes", len(plan.Changes))
	return nil
}
