package environment

import (
	"context"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/proto/containerspec"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// findPartition takes the default partition for an empty name.
func findPartition(c *apiv1.Configuration, name string) (*apiv1.Partition, error) {
	i := slices.IndexFunc(c.GetPartitions(), func(p *apiv1.Partition) bool { return p.Name == name || name == "" && p.IsDefault })
	if i < 0 {
		return nil, fmt.Errorf("there is no partition %q; name one that `sinfo` lists", name)
	}
	return c.Partitions[i], nil
}

func readPartition(ctx context.Context, api *client.Client, name string) (*apiv1.Partition, error) {
	answer, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return nil, err
	}
	p, err := findPartition(answer.Configuration, name)
	if err == nil && p.ContainerImage == "" {
		err = fmt.Errorf("partition %s has no image; give it a container_image in the cluster file", p.Name)
	}
	return p, err
}

func openStore(ctx context.Context, api *client.Client, name string) (store, error) {
	p, err := readPartition(ctx, api, name)
	if err == nil && p.EnvironmentDir == "" {
		err = fmt.Errorf("partition %s has no place for versions; give it an environment_dir on shared storage in the cluster file", p.Name)
	}
	return store{p}, err
}

// withLock calls change only for an admin, so that nobody works for a result that would be refused.
func withLock(ctx context.Context, api *client.Client, name string, change func(store) error) error {
	s, err := openStore(ctx, api, name)
	if err != nil {
		return err
	}
	if err := s.moveTo(ctx, api, s.EnvironmentVersion, true); err != nil {
		return err
	}
	unlock, err := s.lock()
	if err != nil {
		return err
	}
	defer unlock()
	if s, err = openStore(ctx, api, s.Name); err != nil { // The last holder of the lock may have moved it.
		return err
	}
	return change(s)
}

// moveTo gives new jobs a version, unless the partition has got another image since it was read.
func (s store) moveTo(ctx context.Context, api *client.Client, number uint32, isDryRun bool) error {
	return session.RetryConflicts(ctx, func() error {
		now, err := api.Configuration().GetConfiguration(ctx, &apiv1.GetConfigurationRequest{})
		if err != nil {
			return err
		}
		p, err := findPartition(now.Configuration, s.Name)
		if err != nil {
			return err
		}
		if image := (store{p}).image(p.EnvironmentVersion); image != s.image(s.EnvironmentVersion) || p.EnvironmentDir != s.EnvironmentDir {
			return fmt.Errorf("partition %s has meanwhile got the image %s", s.Name, image)
		}
		p.EnvironmentVersion = number
		_, err = api.Configuration().ApplyConfiguration(ctx, &apiv1.ApplyConfigurationRequest{
			RequestId: client.NewRequestID(), Configuration: now.Configuration, Expected: now.ConfigurationRevision, DryRun: isDryRun,
		})
		return err
	})
}

// list returns the versions with the number of unfinished jobs that use each.
func (s store) list(ctx context.Context, api *client.Client) ([]version, error) {
	all, err := s.versions()
	if err != nil {
		return nil, err
	}
	request := &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Active: true}, Page: &apiv1.Page{}}
	for {
		page, err := api.Jobs().ListJobs(ctx, request)
		if err != nil {
			return nil, err
		}
		for _, job := range page.Jobs {
			for i, v := range all {
				if usesImage(job, v.Image) {
					all[i].Jobs++
				}
			}
		}
		if request.Page.Token = page.NextToken; page.NextToken == "" {
			return all, nil
		}
	}
}

func usesImage(job *apiv1.Job, image string) bool {
	named := append([]*apiv1.Container{job.Status.GetPartitionContainer(), job.Spec.GetTaskOptions().GetContainer()}, job.Spec.GetComponentContainers()...)
	return containerspec.Pin(job, image) != "" || slices.ContainsFunc(named, func(c *apiv1.Container) bool { return c.GetImage() == image })
}
