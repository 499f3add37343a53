package clusterfile

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Plan is what applying a file to one state of a cluster would do.
type Plan struct {
	// Changes are in the order of the file's sections.
	Changes []Change
	// Kept names the entries that the file omits and that pruning would remove.
	Kept []string
	// Followed, if the caller sets it, is recorded in the cluster with the changes, even if there are none.
	Followed *apiv1.FollowedFile

	file          *File
	cluster       *apiv1.GetConfigurationResponse
	prune         bool
	before, after *apiv1.ClusterFile
}

// Plan compares the file with a cluster. With prune, entries that the file omits from its sections are removed.
func (f *File) Plan(cluster *apiv1.GetConfigurationResponse, prune bool) (*Plan, error) {
	p := &Plan{file: f, cluster: cluster, prune: prune, before: contentOf(cluster), after: contentOf(cluster)}
	wanted := proto.CloneOf(f.content)
	if wanted.ClusterName != "" && wanted.ClusterName != p.before.ClusterName {
		return nil, errors.New(f.Locate(&apiv1.ErrorDetail{Subject: "cluster_name", Sentence: fmt.Sprintf(
			"the file is for cluster %s, but this is cluster %s; correct or remove cluster_name", wanted.ClusterName, p.before.ClusterName)}))
	}
	for i, partition := range f.content.Partitions {
		old := findNamed(p.before.Partitions, partition.Name)
		hasSameImage := old != nil && old.ContainerImage == partition.ContainerImage && old.EnvironmentDir == partition.EnvironmentDir
		if hasSameImage && f.document.Line(partition, "environment_version") == 0 { // `muster env` sets it.
			wanted.Partitions[i].EnvironmentVersion = old.EnvironmentVersion
		}
		if staysEmpty := old != nil && old.Nodes == ""; f.document.Line(partition, "nodes") == 0 && !staysEmpty {
			return nil, errors.New(f.Locate(&apiv1.ErrorDetail{Subject: "partition " + partition.Name, Sentence: fmt.Sprintf(
				`partition %s has no nodes; name them, write ALL, or write nodes: "" for none`, partition.Name)}))
		}
	}
	if f.has("partitions") {
		p.after.Partitions = mergeEntries(p, "partition ", p.after.Partitions, wanted.Partitions)
	}
	if f.has("node_pools") {
		p.after.NodePools = mergeEntries(p, "pool ", p.after.NodePools, wanted.NodePools)
	}
	if f.has("settings") {
		p.mergeSettings(wanted.Settings)
	}
	if f.has("licenses") {
		p.after.Licenses = mergeEntries(p, "license ", p.after.Licenses, wanted.Licenses)
	}
	if f.has("topology") {
		p.after.Topology = mergeEntries(p, "switch ", p.after.Topology, wanted.Topology)
	}
	if f.has("qos") {
		p.after.Qos = mergeEntries(p, "qos ", p.after.Qos, wanted.Qos)
		sortByName(p.after.Qos)
	}
	if f.has("accounts") {
		p.mergeAccounts(wanted.Accounts)
	}
	if err := p.mergeUsers(wanted.Users); err != nil {
		return nil, err
	}
	p.Changes = diff(p.before, p.after)
	return p, nil
}

func indexByName[M proto.Message](entries []M) map[string]M {
	index := make(map[string]M, len(entries))
	for _, entry := range entries {
		index[nameOf(entry)] = entry
	}
	return index
}

// mergeEntries returns a section after the change. The file decides the order if it lists every entry that remains.
func mergeEntries[M proto.Message](p *Plan, label string, current, wanted []M) []M {
	unplaced := indexByName(wanted)
	var merged []M
	keptAny := false
	for _, entry := range current {
		name := nameOf(entry)
		if replacement, listed := unplaced[name]; listed {
			merged = append(merged, replacement)
			delete(unplaced, name)
		} else if !p.prune {
			merged = append(merged, entry)
			p.Kept = append(p.Kept, label+name)
			keptAny = true
		}
	}
	if !keptAny {
		return wanted
	}
	for _, entry := range wanted {
		if _, isNew := unplaced[nameOf(entry)]; isNew {
			merged = append(merged, entry)
		}
	}
	return merged
}

func (p *Plan) mergeSettings(wanted *apiv1.Settings) {
	from, to := wanted.ProtoReflect(), p.after.Settings.ProtoReflect()
	fields := from.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		listed := p.file.document.Line(p.file.content.Settings, field.Name()) > 0
		switch {
		case from.Has(field):
			to.Set(field, from.Get(field))
		case listed || p.prune:
			to.Clear(field)
		case to.Has(field):
			p.Kept = append(p.Kept, "setting "+yamlproto.Key(field))
		}
	}
}

func (p *Plan) mergeAccounts(wanted []*apiv1.Account) {
	current := indexByName(p.after.Accounts)
	for _, account := range wanted {
		label := "account " + account.Name + ": user "
		account.Users = mergeEntries(p, label, current[account.Name].GetUsers(), account.Users)
		normalizeAccount(account)
	}
	if root := current[state.RootAccount]; root != nil && findNamed(wanted, state.RootAccount) == nil {
		wanted = append(wanted, root) // It cannot be removed.
	}
	p.after.Accounts = mergeEntries(p, "account ", p.after.Accounts, wanted)
	sortByName(p.after.Accounts)
}

// mergeUsers settles users as the state machine does: every member of an account is a user, and has a default account that the
// user is a member of.
func (p *Plan) mergeUsers(wanted []*apiv1.User) error {
	memberships := membershipsOf(p.after.Accounts)
	users := indexByName(p.after.Users)
	listed := indexByName(wanted)
	for _, user := range p.after.Users {
		isMember := len(memberships[user.Name]) > 0
		isOperator := user.AdminLevel != apiv1.AdminLevel_ADMIN_LEVEL_UNSPECIFIED
		switch {
		case !p.file.has("users") || listed[user.Name] != nil || (isMember && !isOperator):
		case !p.prune:
			p.Kept = append(p.Kept, "user "+user.Name)
		case isMember:
			user.AdminLevel = apiv1.AdminLevel_ADMIN_LEVEL_UNSPECIFIED
		default:
			delete(users, user.Name)
		}
	}
	for _, user := range wanted {
		if user.DefaultAccount != "" && !slices.Contains(memberships[user.Name], user.DefaultAccount) {
			return errors.New(p.file.Locate(&apiv1.ErrorDetail{Subject: state.EntryUser.Key(user.Name), Sentence: fmt.Sprintf(
				"user %s is not a member of the default account %s; add the user to that account's users", user.Name, user.DefaultAccount)}))
		}
		user.DefaultAccount = cmp.Or(user.DefaultAccount, users[user.Name].GetDefaultAccount())
		users[user.Name] = user
	}
	for name := range memberships {
		if users[name] == nil {
			users[name] = &apiv1.User{Name: name}
		}
	}
	for name, user := range users {
		accounts := memberships[name]
		if len(accounts) == 0 {
			user.DefaultAccount = ""
		} else if !slices.Contains(accounts, user.DefaultAccount) {
			user.DefaultAccount = accounts[0]
		}
	}
	p.after.Users = slices.Collect(maps.Values(users))
	sortByName(p.after.Users)
	return nil
}

// Request returns the request that makes the change. It is refused if the cluster has changed since it was read.
func (p *Plan) Request() *apiv1.ApplyConfigurationRequest {
	request := &apiv1.ApplyConfigurationRequest{FollowedFile: p.Followed}
	configuration := configurationOf(p.after)
	if p.Followed != nil || !proto.Equal(configuration, configurationOf(p.before)) {
		request.Configuration = configuration
		request.Expected = p.cluster.ConfigurationRevision
	}
	accounts := &apiv1.ChangeAccountsRequest{}
	accounts.Qos = changedEntries(state.EntryQos, p.before.Qos, p.after.Qos, &accounts.Remove)
	accounts.Accounts = changedEntries(state.EntryAccount, p.before.Accounts, p.after.Accounts, &accounts.Remove)
	accounts.Users = changedEntries(state.EntryUser, p.before.Users, p.after.Users, &accounts.Remove)
	// Leaving out the new users that the state machine creates by itself lets a large site fit into one log entry.
	memberships, known := membershipsOf(p.after.Accounts), indexByName(p.before.Users)
	accounts.Users = slices.DeleteFunc(accounts.Users, func(user *apiv1.User) bool {
		return known[user.Name] == nil && isImplied(user, memberships)
	})
	if proto.Size(accounts) > 0 {
		// An unset revision would mean "any"; the zero revision means that no account has ever been changed.
		accounts.Expected = cmp.Or(p.cluster.AccountsRevision, &apiv1.Revision{})
		request.Accounts = accounts
	}
	return request
}

// changedEntries returns the new and changed entries, and appends the keys of the removed ones to removed.
func changedEntries[M proto.Message](kind state.EntryKind, before, after []M, removed *[]string) []M {
	old, remaining := indexByName(before), indexByName(after)
	for _, entry := range before {
		if _, stays := remaining[nameOf(entry)]; !stays {
			*removed = append(*removed, kind.Key(nameOf(entry)))
		}
	}
	return slices.DeleteFunc(slices.Clone(after), func(entry M) bool { return proto.Equal(entry, old[nameOf(entry)]) })
}

// lowestLikelyUsageFactor is in thousandths. Slurm's factors of 1 to 9 are a likelier reading of a smaller number.
const lowestLikelyUsageFactor = 10

// Warnings names valid values that are probably mistakes.
func (f *File) Warnings() []string {
	var warnings []string
	for _, qos := range f.content.Qos {
		if factor := qos.GetUsageFactor(); factor > 0 && factor < lowestLikelyUsageFactor {
			warnings = append(warnings, fmt.Sprintf("%s:%d: usage_factor is in thousandths; for a factor of %d write %d000",
				f.document.Name, f.document.Line(qos, protoreflect.Name("usage_factor")), factor, factor))
		}
	}
	return warnings
}
