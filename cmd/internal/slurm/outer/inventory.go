package outer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// kind is what a name stands for. Where an option lists such names, it is that option's name.
type kind string

const (
	kindPartition   kind = "partition"
	kindLicense     kind = "licenses"
	kindAccount     kind = "account"
	kindQOS         kind = "qos"
	kindReservation kind = "reservation"
	kindNode        kind = "node"
	kindFeature     kind = "feature"
	kindGPUType     kind = "GPU type"
)

// inventory knows the inner cluster's own names. It asks only for the kinds that a command uses, so a plain srun costs no call.
type inventory struct {
	session *session.Session
	names   map[kind][]string
	// err is the first failed call.
	err error
}

func (v *inventory) has(ctx context.Context, k kind, name string) bool {
	hasCluster := v.session.Dial != nil // A script is also checked before its cluster starts.
	if _, isRead := v.names[k]; !isRead && hasCluster && v.err == nil {
		if v.names == nil {
			v.names = map[kind][]string{}
		}
		v.names[k] = nil
		if err := v.read(ctx, k); err != nil {
			v.err = fmt.Errorf("look up the %s %s: %s", k, name, v.session.Sentence(err))
		}
	}
	return slices.ContainsFunc(v.names[k], func(own string) bool { return strings.EqualFold(own, name) })
}

func (v *inventory) read(ctx context.Context, k kind) error {
	cluster, err := v.session.Cluster(ctx)
	if err != nil {
		return err
	}
	switch k {
	case kindPartition, kindLicense:
		answer, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		v.names[kindPartition] = listNames(answer.GetConfiguration().GetPartitions())
		v.names[kindLicense] = listNames(answer.GetConfiguration().GetSettings().GetLicenses())
		return err
	case kindAccount, kindQOS:
		answer, err := cluster.Accounts().ListAccounts(ctx, &apiv1.ListAccountsRequest{})
		v.names[kindAccount], v.names[kindQOS] = listNames(answer.GetAccounts()), listNames(answer.GetQos())
		return err
	case kindReservation:
		answer, err := cluster.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{})
		v.names[kindReservation] = listNames(answer.GetReservations())
		return err
	}
	answer, err := cluster.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	for _, node := range answer.GetNodes() {
		v.names[kindNode] = append(v.names[kindNode], node.Spec.GetName())
		v.names[kindFeature] = append(v.names[kindFeature], node.Spec.GetFeatures()...)
		for _, gpu := range node.Spec.GetGpus() {
			v.names[kindGPUType] = append(v.names[kindGPUType], gpu.Type)
		}
	}
	return err
}

func listNames[T interface{ GetName() string }](items []T) (names []string) {
	for _, item := range items {
		names = append(names, item.GetName())
	}
	return names
}
