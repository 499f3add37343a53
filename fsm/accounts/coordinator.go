package accounts

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxCoordinators bounds the list that is searched whenever a user changes another's job.
const maxCoordinators = 64

func checkCoordinators(a *apiv1.Account, allowsName func(string) bool) *apiv1.ErrorDetail {
	subject := state.EntryAccount.Key(a.Name)
	if len(a.Coordinators) > maxCoordinators {
		return bad(subject, "account %s has %d coordinators; at most %d are possible", a.Name, len(a.Coordinators), maxCoordinators)
	}
	for i, name := range a.Coordinators {
		if !allowsName(name) || slices.Contains(a.Coordinators[:i], name) {
			return bad(subject, "coordinator %q of account %s has no valid name, or is listed twice", name, a.Name)
		}
	}
	return nil
}

// Coordinator is a user who changes accounts without being an operator.
type Coordinator struct {
	View *state.View
	Name string
	// Coordinates reports whether the user coordinates an account or one above it. It is false for an unknown account.
	Coordinates func(account string) bool
}

// Check refuses a request that reaches beyond the coordinator's accounts, or gives an account or a member more than the level above has.
func (c Coordinator) Check(r *apiv1.ChangeAccountsRequest) *apiv1.ErrorDetail {
	if len(r.GetQos()) > 0 {
		return c.deny("change a QOS")
	}
	if len(r.GetResetUsage())+len(r.GetSetUsage()) > 0 {
		return c.deny("reset usage")
	}
	for _, account := range r.GetAccounts() {
		if refusal := c.checkAccount(account); refusal != nil {
			return refusal
		}
	}
	for _, user := range r.GetUsers() {
		if refusal := c.checkUser(user); refusal != nil {
			return refusal
		}
	}
	for _, key := range r.GetRemove() {
		if refusal := c.checkRemoval(key); refusal != nil {
			return refusal
		}
	}
	return nil
}

func (c Coordinator) deny(action string, args ...any) *apiv1.ErrorDetail {
	return refuse("PERMISSION_DENIED", "user "+c.Name, "coordinator %s may not %s; ask an operator", c.Name, fmt.Sprintf(action, args...))
}

// parentOf returns "" for the root account.
func parentOf(a *apiv1.Account) string {
	if a.Name == state.RootAccount {
		return ""
	}
	return cmp.Or(a.Parent, state.RootAccount)
}

func (c Coordinator) checkAccount(next *apiv1.Account) *apiv1.ErrorDetail {
	old, parent := quota.AccountOf(c.View, next.Name), parentOf(next)
	switch {
	case old == nil && !c.Coordinates(parent):
		return c.deny("add an account below %.64q", parent)
	case old == nil && c.isNameInUse(next.Name):
		return c.deny("add account %.64q, because jobs, a partition or a reservation name it already", next.Name)
	case old == nil:
	case !c.Coordinates(old.Name):
		return c.deny("change account %s", old.Name)
	case parentOf(old) != parent:
		return c.deny("move account %s", old.Name)
	case !c.Coordinates(parent) && !differsOnlyInMembers(old, next):
		return c.deny("change the limits, shares, QOS or coordinators of account %s, only those of its users and sub-accounts", old.Name)
	}
	group := c.inherited(parent, (*apiv1.Account).GetLimits)
	perUser := c.inherited(parent, (*apiv1.Account).GetUserLimits)
	granted := quota.GrantedQos(c.View, parent, "")
	whose := "account " + next.Name
	refusal := cmp.Or(
		c.checkLimits(whose, old.GetLimits(), next.Limits, group),
		c.checkLimits(whose, old.GetUserLimits(), next.UserLimits, perUser, group),
		c.checkQos(whose, listQos(old), listQos(next), granted))
	if refusal != nil {
		return refusal
	}
	if len(next.Qos) > 0 {
		granted = nil
	}
	granted = slices.Concat(granted, listQos(next))
	return c.checkMembers(old, next, granted, overlay(perUser, next.UserLimits), overlay(group, next.Limits))
}

func (c Coordinator) checkMembers(old, next *apiv1.Account, granted []string, bounds ...*apiv1.Limits) *apiv1.ErrorDetail {
	before := make(map[string]*apiv1.Membership, len(old.GetUsers()))
	for _, member := range old.GetUsers() {
		before[member.User] = member
	}
	for _, member := range next.Users {
		was, whose := before[member.User], "user "+member.User
		refusal := cmp.Or(
			c.checkLimits(whose, was.GetLimits(), member.Limits, bounds...),
			c.checkQos(whose, listQos(was), listQos(member), granted))
		if refusal != nil {
			return refusal
		}
	}
	return nil
}

// isNameInUse reports whether a new account of this name would come with jobs or access that the coordinator was not given.
func (c Coordinator) isNameInUse(name string) bool {
	for _, partition := range c.View.Configuration().GetPartitions() {
		if slices.Contains(partition.AllowAccounts, name) {
			return true
		}
	}
	for entry := range c.View.Entries(state.EntryReservation) {
		if slices.Contains(entry.GetReservation().GetAccounts(), name) {
			return true
		}
	}
	return c.View.Sums().Submitted(name) > 0
}

func differsOnlyInMembers(old, next *apiv1.Account) bool {
	expected := proto.CloneOf(old)
	expected.Users, expected.Parent = next.Users, next.Parent
	return proto.Equal(expected, next)
}

// inherited returns, for each limit, the value of the nearest account at or above this one that sets it.
func (c Coordinator) inherited(account string, of func(*apiv1.Account) *apiv1.Limits) *apiv1.Limits {
	limits := &apiv1.Limits{}
	for above := range c.View.Sums().Above(account) {
		limits = overlay(of(quota.AccountOf(c.View, above)), limits)
	}
	return limits
}

// overlay returns base with the limits that top sets.
func overlay(base, top *apiv1.Limits) *apiv1.Limits {
	merged := &apiv1.Limits{}
	proto.Merge(merged, base)
	proto.Merge(merged, top)
	return merged
}

// checkLimits refuses a limit that is raised above one of the bounds. A limit that is not set is inherited, and one that an operator
// set higher may stay or go down.
func (c Coordinator) checkLimits(whose string, old, next *apiv1.Limits, bounds ...*apiv1.Limits) *apiv1.ErrorDetail {
	fields := next.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		asked, isSet := readLimit(next, field)
		if was, wasSet := readLimit(old, field); !isSet || (wasSet && asked <= was) {
			continue
		}
		for _, bound := range bounds {
			if most, isBounded := readLimit(bound, field); isBounded && asked > most {
				return c.deny("set the limit %s of %s to %d, above the parent's %d", field.Name(), whose, asked, most)
			}
		}
	}
	return nil
}

func readLimit(limits *apiv1.Limits, field protoreflect.FieldDescriptor) (value uint64, isSet bool) {
	message := limits.ProtoReflect()
	return message.Get(field).Uint(), message.Has(field)
}

// qosHolder is an account or a membership.
type qosHolder interface {
	GetQos() []string
	GetDefaultQos() string
}

// listQos includes the default QOS, which grants itself where no list applies.
func listQos(holder qosHolder) []string {
	if holder.GetDefaultQos() == "" {
		return holder.GetQos()
	}
	return append(slices.Clip(holder.GetQos()), holder.GetDefaultQos())
}

func (c Coordinator) checkQos(whose string, old, next, granted []string) *apiv1.ErrorDetail {
	for _, name := range next {
		if !slices.Contains(old, name) && !slices.Contains(granted, name) {
			return c.deny("give %s the QOS %.64q, which the parent does not have", whose, name)
		}
	}
	return nil
}

func (c Coordinator) checkUser(next *apiv1.User) *apiv1.ErrorDetail {
	old := quota.UserOf(c.View, next.Name)
	if next.AdminLevel != old.GetAdminLevel() {
		return c.deny("change the admin level of user %.64q", next.Name)
	}
	if proto.Equal(old, next) {
		return nil
	}
	hasOtherDefault := old.GetDefaultAccount() != "" && !c.Coordinates(old.DefaultAccount)
	if hasOtherDefault || !c.Coordinates(next.DefaultAccount) {
		return c.deny("change the default account of user %.64q from or to an account of others", next.Name)
	}
	return nil
}

func (c Coordinator) checkRemoval(key string) *apiv1.ErrorDetail {
	entry := c.View.Entry(key)
	if user := entry.GetUser(); user != nil && c.Coordinates(user.DefaultAccount) {
		return nil // Change refuses to remove a user who is still in another account.
	}
	account := entry.GetAccount()
	if account == nil || !c.Coordinates(parentOf(account)) {
		return c.deny("remove %.80q", key)
	}
	// Usage goes with its account, and would no longer count against the parent's limits and share.
	prefix := state.EntryUsage.Key(account.Name + "/")
	for usage := range c.View.Entries(state.EntryUsage) {
		if strings.HasPrefix(usage.Key, prefix) {
			return c.deny("remove account %s, which has recorded usage", account.Name)
		}
	}
	return nil
}
