package scontrol

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/partition"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// reviseConfiguration applies an edit. If the configuration changes meanwhile, it reads it again and repeats the edit.
func (c *call) reviseConfiguration(ctx context.Context, edit func(*apiv1.Configuration) error) error {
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
		if err := edit(current.Configuration); err != nil {
			return err
		}
		answer, err = cluster.Cluster().Configure(ctx, &apiv1.ConfigureRequest{
			RequestId: c.s.RequestID(), Configuration: current.Configuration, Expected: current.ConfigurationRevision,
		})
		return err
	})
	if errdetail.Reason(err) != "" {
		return errors.New(c.s.Sentence(err))
	}
	c.warn(answer.GetWarnings())
	return err
}

// create is "create PartitionName=NAME KEY=VALUE..." or the creation of a reservation, which may name a partition too.
func create(ctx context.Context, c *call) error {
	if slices.ContainsFunc(c.words, namesReservation) {
		return createReservation(ctx, c)
	}
	words := c.words
	if len(words) > 1 && !strings.Contains(words[0], "=") && strings.Contains(words[1], "=") && entityOf(words[0]) == "partitionname" {
		words = words[1:] // "create partition PartitionName=NAME"
	}
	list, err := assignments(joinBareKeys(words))
	if err != nil {
		return err
	}
	i := slices.IndexFunc(list, func(a assignment) bool { return entityOf(a.key) == "partitionname" })
	if i < 0 {
		return errors.New("say what to create: PartitionName=NAME, or reservation; a node is created by `muster join` on its host")
	}
	name := list[i].text
	list = slices.Delete(list, i, i+1)
	return c.reviseConfiguration(ctx, func(configuration *apiv1.Configuration) error {
		if _, err := findPartition(configuration, name); err == nil {
			return fmt.Errorf("partition %s exists; change it with scontrol update", name)
		}
		configuration.Partitions = append(configuration.Partitions, &apiv1.Partition{Name: name})
		return editConfiguration(configuration, name, list)
	})
}

func namesReservation(word string) bool {
	key, _, _ := strings.Cut(word, "=")
	return entityOf(key) == "reservationname"
}

func (c *call) updatePartition(ctx context.Context, name string, list []assignment) error {
	if len(list) == 0 {
		return errors.New("No changes specified")
	}
	for _, a := range list { // A mistake costs no round trip.
		if err := partition.Set(&apiv1.Partition{}, partition.SpellOut(a.key), a.text); err != nil {
			return fmt.Errorf("Invalid input: %s=%s: %w", a.key, a.text, err)
		}
	}
	return c.reviseConfiguration(ctx, func(configuration *apiv1.Configuration) error { return editConfiguration(configuration, name, list) })
}

// deletePartition refuses while the partition has jobs, which would otherwise stay pending for ever.
func (c *call) deletePartition(ctx context.Context, names []string) error {
	if len(names) != 1 || names[0] == "" {
		return errors.New("name one partition to delete: scontrol delete PartitionName=NAME")
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	return c.reviseConfiguration(ctx, func(configuration *apiv1.Configuration) error {
		i, err := findPartition(configuration, names[0])
		if err != nil {
			return err
		}
		active, err := cluster.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{
			Filter: &apiv1.JobFilter{Partitions: names, Active: true}, Brief: true, Page: &apiv1.Page{Size: 1},
		})
		if err != nil {
			return err
		}
		if len(active.GetJobs()) > 0 {
			return fmt.Errorf("Partition is in use: job %d has not ended; cancel or move the jobs of squeue -p %s", active.Jobs[0].GetId(), names[0])
		}
		configuration.Partitions = slices.Delete(configuration.Partitions, i, i+1)
		return nil
	})
}

func findPartition(configuration *apiv1.Configuration, name string) (int, error) {
	i := slices.IndexFunc(configuration.Partitions, func(p *apiv1.Partition) bool { return p.Name == name })
	if i < 0 {
		return i, fmt.Errorf("Invalid partition name specified: %s", notation.Printable(name))
	}
	return i, nil
}

func editConfiguration(configuration *apiv1.Configuration, name string, list []assignment) error {
	i, err := findPartition(configuration, name)
	if err != nil {
		return err
	}
	edited := configuration.Partitions[i]
	for _, a := range list {
		a.key = partition.SpellOut(a.key)
		text, err := resolveListEdit(edited, a)
		if err == nil {
			err = partition.Set(edited, a.key, text)
		}
		if err != nil {
			return fmt.Errorf("Invalid input: %s=%s: %w", a.key, a.text, err)
		}
	}
	for _, other := range configuration.Partitions {
		if edited.IsDefault && other != edited {
			other.IsDefault = false
		}
	}
	return nil
}

// resolveListEdit returns the whole value that KEY+=LIST or KEY-=LIST leads to.
func resolveListEdit(p *apiv1.Partition, a assignment) (string, error) {
	if a.sign == 0 {
		return a.text, nil
	}
	switch a.key {
	case "nodes":
		return editNodeList(p.Nodes, a)
	case "denyaccounts":
		return strings.Join(editNames(p.DenyAccounts, a.sign, value.Names(a.text)), ","), nil
	case "denyqos":
		return strings.Join(editNames(p.DenyQos, a.sign, value.Names(a.text)), ","), nil
	case "allowaccounts":
		return editAllowList(p.AllowAccounts, a)
	case "allowqos":
		return editAllowList(p.AllowQos, a)
	}
	return "", fmt.Errorf("%c= is not supported for this key; give the whole value", a.sign)
}

var errListIsAll = errors.New("the present value is ALL; give the whole list")

func editNodeList(present string, a assignment) (string, error) {
	if present == "ALL" {
		return "", errListIsAll
	}
	names, err := notation.Expand(present)
	if err != nil {
		return "", err
	}
	edit, err := notation.Expand(a.text)
	return notation.Fold(editNames(names, a.sign, edit)), err
}

func editAllowList(present []string, a assignment) (string, error) {
	if len(present) == 0 {
		return "", errListIsAll
	}
	names := editNames(present, a.sign, value.Names(a.text))
	if len(names) == 0 {
		return "", errors.New("an empty list would allow all; write ALL if that is meant, or set State=DOWN")
	}
	return strings.Join(names, ","), nil
}

func editNames(present []string, sign byte, edit []string) []string {
	edited := make(map[string]bool, len(edit))
	for _, name := range edit {
		edited[name] = true
	}
	names := slices.DeleteFunc(slices.Clone(present), func(name string) bool { return edited[name] })
	if sign == '+' {
		return append(names, edit...)
	}
	return names
}

// reconfigure has nothing to load. It succeeds if the cluster answers, so that tools which call it after a change keep working.
func reconfigure(ctx context.Context, c *call) error {
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	answer, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return errors.New(c.s.Sentence(err))
	}
	c.warn(answer.GetAccessWarnings())
	c.s.Line("nothing to reload: changes apply at once, and slurm.conf is not read; apply a cluster file with `muster apply`")
	return nil
}
