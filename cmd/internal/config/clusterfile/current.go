package clusterfile

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// VersionOf returns the revision of the last change of a cluster's configuration or accounts.
func VersionOf(cluster *apiv1.GetConfigurationResponse) *apiv1.Revision {
	if records.CompareRevisions(cluster.AccountsRevision, cluster.ConfigurationRevision) > 0 {
		return cluster.AccountsRevision
	}
	return cluster.ConfigurationRevision
}

// contentOf returns a cluster's state as a file with every section.
func contentOf(cluster *apiv1.GetConfigurationResponse) *apiv1.ClusterFile {
	cluster = proto.CloneOf(cluster)
	settings := cmp.Or(cluster.Configuration.GetSettings(), &apiv1.Settings{})
	content := &apiv1.ClusterFile{
		ClusterName: cluster.Configuration.GetClusterName(),
		Partitions:  cluster.Configuration.GetPartitions(),
		NodePools:   cluster.Configuration.GetNodePools(),
		Settings:    settings,
		Licenses:    settings.Licenses,
		Topology:    settings.Switches,
		Qos:         cluster.Qos,
		Accounts:    cluster.Accounts,
		Users:       cluster.Users,
	}
	settings.Licenses, settings.Switches = nil, nil
	for _, account := range content.Accounts {
		normalizeAccount(account)
	}
	return content
}

// normalizeAccount removes differences that mean nothing.
func normalizeAccount(account *apiv1.Account) {
	if account.Parent == state.RootAccount && account.Name != state.RootAccount {
		account.Parent = ""
	}
	sortByName(account.Users)
}

func sortByName[M proto.Message](entries []M) {
	slices.SortFunc(entries, func(a, b M) int { return strings.Compare(nameOf(a), nameOf(b)) })
}

// membershipsOf returns the accounts of each user, in the order of the list.
func membershipsOf(accounts []*apiv1.Account) map[string][]string {
	memberships := map[string][]string{}
	for _, account := range accounts {
		for _, member := range account.Users {
			memberships[member.User] = append(memberships[member.User], account.Name)
		}
	}
	return memberships
}

// isImplied reports whether a user's record says no more than the user's only membership does.
func isImplied(user *apiv1.User, memberships map[string][]string) bool {
	return len(memberships[user.Name]) == 1 && user.AdminLevel == apiv1.AdminLevel_ADMIN_LEVEL_UNSPECIFIED
}

// Export returns a cluster's state as a file, with its version.
func Export(cluster *apiv1.GetConfigurationResponse) *apiv1.ClusterFile {
	content := contentOf(cluster)
	content.Version = clusterconfig.FormatRevision(VersionOf(cluster))
	memberships := membershipsOf(content.Accounts)
	content.Users = slices.DeleteFunc(content.Users, func(user *apiv1.User) bool { return isImplied(user, memberships) })
	return content
}

// Format writes a file as YAML. With emptySections it also writes the sections that have no entries, so that pruning covers them.
func Format(content *apiv1.ClusterFile, emptySections bool) string {
	var sections []string
	message := content.ProtoReflect()
	fields := message.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		// Reservations come and go without a new version, so pruning must not cover them unasked.
		if message.Has(field) || (emptySections && field.IsList() && field.Name() != "reservations") {
			sections = append(sections, strings.Join(yamlproto.FieldLines(message, field), "\n")+"\n")
		}
	}
	return strings.Join(sections, "\n")
}
