package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmlinks"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/pool"
	"github.com/muster-hpc/muster/ops/pool/kubernetes"
	"github.com/muster-hpc/muster/ops/pool/programs"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// callProviders starts and stops the machines of node pools until the term ends.
func (c *controller) callProviders(ctx context.Context, term uint64) {
	loop := &pool.Loop{Cluster: poolCluster{controller: c, term: term}, NewProvider: c.newProvider, Log: c.log}
	loop.Run(ctx)
}

func (c *controller) newProvider(config *apiv1.NodePool) (provider.Provider, error) {
	switch config.GetProvider().(type) {
	case *apiv1.NodePool_Programs:
		return c.newProgramsProvider(config)
	case *apiv1.NodePool_Kubernetes:
		return kubernetes.New(kubernetes.Pool{
			ClusterID: c.member.View().ClusterID(), Name: config.GetName(), PodTemplate: config.GetKubernetes().GetPodTemplate(),
		})
	case *apiv1.NodePool_Local:
		return localcluster.NewProvider(config)
	}
	return nil, fmt.Errorf("controller %s does not know the provider of pool %s: upgrade the controller", c.options.name, config.GetName())
}

func (c *controller) newProgramsProvider(config *apiv1.NodePool) (provider.Provider, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the directory of scontrol: %w", err)
	}
	bin := filepath.Dir(self)
	return &programs.Provider{
		Pool:        config,
		ClusterName: c.member.View().Configuration().GetClusterName(),
		Dir:         filepath.Join(c.options.dir, "pool-programs"),
		Path:        []string{slurmlinks.Find(bin), bin},
		FindJob:     func(id uint32) *apiv1.Job { return c.member.View().Job(id) },
		Log:         c.log,
	}, nil
}

// poolCluster is pool.Cluster.
type poolCluster struct {
	*controller
	term uint64
}

func (c poolCluster) View() *fsm.View             { return c.member.View() }
func (c poolCluster) Changed() <-chan struct{}    { return c.member.Changed() }
func (c poolCluster) SetAlarms(messages []string) { c.control.SetProviderAlarms(messages) }

func (c poolCluster) ChangePower(ctx context.Context, change *logv1.ChangePower) error {
	return c.server.ChangePowerInTerm(ctx, c.term, change)
}

func (c poolCluster) ConfirmLeadership(ctx context.Context) error {
	_, err := c.member.ReadIndex(ctx)
	return err
}

func (c poolCluster) Authority(ctx context.Context) (pool.Authority, error) {
	ca, pin, controllers, err := c.server.JoinAuthority(ctx)
	if err != nil {
		return pool.Authority{}, err
	}
	key, err := ca.KeyPEM()
	return pool.Authority{Key: key, Pin: pin, Controllers: controllers}, err
}
