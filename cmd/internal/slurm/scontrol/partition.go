package scontrol

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/slurm/partition"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// updatePartition changes one partition. If the configuration changes meanwhile, it reads it again and repeats the edit.
func (c *call) updatePartition(ctx context.Context, name string, list []assignment) error {
	if err := editPartition(&apiv1.Partition{}, list); err != nil {
		return err
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	var answer *apiv1.ConfigureResponse
	err = session.RetryConflicts(ctx, func() error {
		current, err := cluster.Configuration().GetConfiguration(ctx, &apiv1.GetConfigurationRequest{})
		if err != nil {
			return err
		}
		if err := editConfiguration(current.Configuration, name, list); err != nil {
			return err
		}
		answer, err = cluster.Cluster().Configure(ctx, &apiv1.ConfigureRequest{
			RequestId: c.s.RequestID(), Configuration: current.Configuration, Expected: current.ConfigurationRevision,
		})
		return err
	})
	if connect.CodeOf(err) == connect.CodeUnimplemented {
		return errors.New("the controllers are too old for update PartitionName; use `muster cluster configure`")
	}
	if errdetail.Reason(err) != "" {
		return errors.New(c.s.Sentence(err))
	}
	for _, warning := range answer.GetWarnings() {
		fmt.Fprintf(c.s.Stderr, "scontrol: warning: %s\n", notation.Printable(warning))
	}
	return err
}

func editConfiguration(configuration *apiv1.Configuration, name string, list []assignment) error {
	i := slices.IndexFunc(configuration.Partitions, func(p *apiv1.Partition) bool { return p.Name == name })
	if i < 0 {
		return fmt.Errorf("Invalid partition name specified: %s", notation.Printable(name))
	}
	edited := configuration.Partitions[i]
	if err := editPartition(edited, list); err != nil {
		return err
	}
	for _, other := range configuration.Partitions {
		if edited.IsDefault && other != edited {
			other.IsDefault = false
		}
	}
	return nil
}

func editPartition(p *apiv1.Partition, list []assignment) error {
	if len(list) == 0 {
		return errors.New("No changes specified")
	}
	for _, a := range list {
		if a.sign != 0 {
			return fmt.Errorf("%s%c= is not supported; give the whole value", a.key, a.sign)
		}
		if err := partition.Set(p, a.key, a.text); err != nil {
			return fmt.Errorf("Invalid input: %s=%s: %w", a.key, a.text, err)
		}
	}
	return nil
}
