package accountdoc

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	root      = "root"
	normalQos = "normal"
)

// Selection lists the wanted names, in any case; empty means all.
type Selection []string

func (s Selection) has(name string) bool {
	return len(s) == 0 || slices.ContainsFunc(s, func(wanted string) bool { return strings.EqualFold(wanted, name) })
}

// Tree is a cluster's accounting records.
type Tree struct {
	cluster string
	qos     []*apiv1.Qos
	users   map[string]*apiv1.User
	// associations are in depth-first order: an account, its users, then the accounts below it.
	associations []association
}

// association is an account, or a user in one, with what it inherits.
type association struct {
	account *apiv1.Account
	// member is nil for the account's own association.
	member          *apiv1.Membership
	parent, lineage string
	// qos is empty if no account above it has a list.
	qos          []string
	defaultQos   string
	userLimits   *apiv1.Limits
	coordinators []string
}

// NewTree takes over stored, and adds the user root and the QOS "normal", which exist without being stored.
func NewTree(cluster string, stored *apiv1.ListAccountsResponse) *Tree {
	t := &Tree{cluster: cluster, qos: stored.Qos, users: map[string]*apiv1.User{root: {Name: root, DefaultAccount: root}}}
	if !slices.ContainsFunc(t.qos, func(q *apiv1.Qos) bool { return q.Name == normalQos }) {
		t.qos = slices.Insert(t.qos, 0, &apiv1.Qos{Name: normalQos})
	}
	for _, user := range stored.Users {
		t.users[user.Name] = user
	}
	top, children := &apiv1.Account{Name: root}, map[string][]*apiv1.Account{}
	for _, account := range stored.Accounts {
		if parent := cmp.Or(account.Parent, root); account.Name != root {
			children[parent] = append(children[parent], account)
		} else {
			top = account
		}
	}
	if !slices.ContainsFunc(top.Users, func(m *apiv1.Membership) bool { return m.User == root }) {
		top.Users = slices.Insert(top.Users, 0, &apiv1.Membership{User: root})
	}
	t.addAccount(top, association{userLimits: &apiv1.Limits{}}, children)
	return t
}

func (t *Tree) addAccount(account *apiv1.Account, above association, children map[string][]*apiv1.Account) {
	own := above.override(account.Qos, account.DefaultQos, account.UserLimits)
	own.account, own.parent, own.lineage = account, above.account.GetName(), "/"
	if account.Name != root {
		own.lineage = above.lineage + account.Name + "/"
	}
	own.coordinators = slices.Compact(slices.Sorted(slices.Values(slices.Concat(above.coordinators, account.Coordinators))))
	t.associations = append(t.associations, own)
	for _, member := range account.Users {
		user := own.override(member.Qos, member.DefaultQos, member.Limits)
		user.member, user.parent, user.lineage = member, "", own.lineage+"0-"+member.User+"/"
		t.associations = append(t.associations, user)
	}
	for _, child := range children[account.Name] {
		t.addAccount(child, own, children)
	}
}

// override returns a copy in which the given values replace the inherited ones, where they are set.
func (a association) override(qos []string, defaultQos string, userLimits *apiv1.Limits) association {
	if len(qos) > 0 {
		a.qos = qos
	}
	a.defaultQos = cmp.Or(defaultQos, a.defaultQos)
	a.userLimits = proto.CloneOf(a.userLimits)
	proto.Merge(a.userLimits, userLimits)
	return a
}

func (a association) allowedQos() []string {
	if len(a.qos) > 0 {
		return a.qos
	}
	return slices.Compact([]string{normalQos, cmp.Or(a.defaultQos, normalQos)})
}
