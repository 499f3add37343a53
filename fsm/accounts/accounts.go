package accounts

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/preempt"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// maxAccounts, maxUsers and maxQos bound the catalogue: every priority and many refusals look at all of a kind.
	maxAccounts, maxUsers, maxQos = 10_000, 100_000, 1_000
	// maxDepth bounds the accounts above one another: a job counts for each.
	maxDepth = 16
	// maxLimit bounds what limits may say, so that sums never overflow.
	maxLimit = uint64(1) << 50
	// maxUsageFactor is the highest factor for use, in thousandths.
	maxUsageFactor = 1_000_000
	// maxNameBytes bounds names.
	maxNameBytes = 64
	// maxTextBytes bounds descriptions.
	maxTextBytes = 1024
	// QosUsage stands for the account in the key of what all jobs of a quality of service used: "+qos/high".
	QosUsage = "+qos"
)

// catalogue is what accounts, users and qualities of service would be after a change.
type catalogue struct {
	v        *state.View
	accounts map[string]*apiv1.Account
	users    map[string]*apiv1.User
	qos      map[string]*apiv1.Qos
	members  map[string][]string // accounts of each user, by name

	partitions []*apiv1.Partition
}

// Changed returns when accounts, users or qualities of service were changed last; nil if never. Each change stores the root account again.
func Changed(v *state.View) *apiv1.Revision {
	return v.Entry(state.EntryAccount.Key(state.RootAccount)).GetRevision()
}

// Change returns what a request puts into the catalogue and removes from it, or why it is refused. The revisions of the entries are not set.
func Change(v *state.View, r *apiv1.ChangeAccountsRequest) (put []*logv1.Entry, gone []string, refusal *apiv1.ErrorDetail) {
	return ChangeWith(v, r, v.Configuration().GetPartitions())
}

// ChangeWith is Change for a request that takes effect together with other partitions.
func ChangeWith(v *state.View, r *apiv1.ChangeAccountsRequest, partitions []*apiv1.Partition) (put []*logv1.Entry, gone []string, refusal *apiv1.ErrorDetail) {
	c := read(v)
	c.partitions = partitions
	if refusal = c.change(r); refusal != nil {
		return nil, nil, refusal
	}
	if refusal = c.check(); refusal != nil {
		return nil, nil, refusal
	}
	reset, refusal := c.reset(r.GetResetUsage())
	if refusal != nil {
		return nil, nil, refusal
	}
	usage, refusal := c.importUsage(r.GetSetUsage())
	if refusal != nil {
		return nil, nil, refusal
	}
	put, gone = c.difference()
	return append(put, usage...), append(gone, reset...), nil
}

func refuse(reason, subject, sentence string, args ...any) *apiv1.ErrorDetail {
	return &apiv1.ErrorDetail{Reason: reason, Subject: subject, Sentence: fmt.Sprintf(sentence, args...)}
}

func read(v *state.View) *catalogue {
	c := &catalogue{v: v, accounts: map[string]*apiv1.Account{}, users: map[string]*apiv1.User{}, qos: map[string]*apiv1.Qos{}, members: map[string][]string{}}
	for e := range v.Entries(state.EntryAccount) {
		c.accounts[e.GetAccount().Name] = e.GetAccount()
	}
	for e := range v.Entries(state.EntryUser) {
		c.users[e.GetUser().Name] = e.GetUser()
	}
	for e := range v.Entries(state.EntryQos) {
		c.qos[e.GetQos().Name] = e.GetQos()
	}
	if c.accounts[state.RootAccount] == nil {
		c.accounts[state.RootAccount] = &apiv1.Account{Name: state.RootAccount, Description: "default root account", Organization: state.RootAccount}
	}
	return c
}

// bad refuses a change.
func bad(subject, sentence string, args ...any) *apiv1.ErrorDetail {
	return refuse("ACCOUNTS_INVALID", subject, sentence, args...)
}

// change takes the request in.
func (c *catalogue) change(r *apiv1.ChangeAccountsRequest) *apiv1.ErrorDetail {
	seen := make(map[string]bool)
	take := func(kind state.EntryKind, name string) *apiv1.ErrorDetail {
		key := kind.Key(name)
		switch {
		case !c.allowsName(name) || kind != state.EntryUser && name != strings.ToLower(name):
			return bad(key, "%q is not a valid name for %s: use 1 to 64 letters, digits, and _ - . (accounts and QOS in lower case), "+
				"and from feature level 13 also @",
				name, map[state.EntryKind]string{state.EntryAccount: "an account", state.EntryUser: "a user", state.EntryQos: "a QOS"}[kind])
		case seen[key]:
			return bad(key, "%s is there twice", key)
		}
		seen[key] = true
		return nil
	}
	for _, a := range r.GetAccounts() {
		if refusal := take(state.EntryAccount, a.GetName()); refusal != nil {
			return refusal
		}
		c.accounts[a.Name] = a
	}
	for _, u := range r.GetUsers() {
		if refusal := take(state.EntryUser, u.GetName()); refusal != nil {
			return refusal
		}
		c.users[u.Name] = u
	}
	for _, q := range r.GetQos() {
		if refusal := take(state.EntryQos, q.GetName()); refusal != nil {
			return refusal
		}
		c.qos[q.Name] = q
	}
	for _, key := range r.GetRemove() {
		if seen[key] || c.v.Entry(key) == nil {
			return bad(key, "%s cannot be removed: it is not there, or is changed by the same request", key)
		}
		kind, name, _ := strings.Cut(key, "/")
		switch kind {
		case state.EntryAccount.String():
			delete(c.accounts, name)
		case state.EntryUser.String():
			delete(c.users, name)
		case state.EntryQos.String():
			delete(c.qos, name)
		default:
			return bad(key, "%s is not an account, user or QOS", key)
		}
	}
	return nil
}

// check says what is wrong with the whole, and notes who is where.
func (c *catalogue) check() *apiv1.ErrorDetail {
	if len(c.accounts) > maxAccounts || len(c.users) > maxUsers || len(c.qos) > maxQos {
		return refuse("TOO_MANY", "accounts", "there would be %s", cmp.Or(
			txn.DescribeExcess("%d accounts", len(c.accounts), maxAccounts),
			txn.DescribeExcess("%d users", len(c.users), maxUsers),
			txn.DescribeExcess("%d QOS", len(c.qos), maxQos),
		))
	}
	if c.accounts[state.RootAccount] == nil {
		return bad("account/root", "the root account cannot be removed")
	}
	for _, name := range slices.Sorted(maps.Keys(c.accounts)) {
		if refusal := c.checkAccount(c.accounts[name]); refusal != nil {
			return refusal
		}
	}
	if len(c.members) > maxUsers {
		return refuse("TOO_MANY", "users", "%d users are too many; at most %d are possible", len(c.members), maxUsers)
	}
	for _, name := range slices.Sorted(maps.Keys(c.qos)) {
		if refusal := c.checkQos(c.qos[name]); refusal != nil {
			return refusal
		}
	}
	return c.checkGone()
}

func (c *catalogue) checkAccount(a *apiv1.Account) *apiv1.ErrorDetail {
	subject := state.EntryAccount.Key(a.Name)
	above := a
	for depth := 0; above.Name != state.RootAccount; depth++ {
		parent := cmp.Or(above.Parent, state.RootAccount)
		if depth >= maxDepth {
			return bad(subject, "account %s is below itself, or more than %d accounts are above it", a.Name, maxDepth)
		}
		next := c.accounts[parent]
		if next == nil {
			return bad(subject, "account %s is to be below %s, which does not exist", above.Name, parent)
		}
		above = next
	}
	if a.Name == state.RootAccount && a.Parent != "" {
		return bad(subject, "nothing is above the root account")
	}
	for _, text := range []string{a.Description, a.Organization} {
		if refusal := checkText("description", text, maxTextBytes); refusal != nil {
			return refusal
		}
	}
	if refusal := c.checkQosList(subject, a.Qos, a.DefaultQos); refusal != nil {
		return refusal
	}
	if refusal := checkCoordinators(a, c.allowsName); refusal != nil {
		return refusal
	}
	seen := make(map[string]bool, len(a.Users))
	for _, u := range a.Users {
		if !c.allowsName(u.GetUser()) || seen[u.User] {
			return bad(subject, "user %q of account %s has no valid name, or is there twice", u.GetUser(), a.Name)
		}
		seen[u.User] = true
		c.members[u.User] = append(c.members[u.User], a.Name)
		if refusal := c.checkQosList(subject, u.Qos, u.DefaultQos); refusal != nil {
			return refusal
		}
		if refusal := checkLimits(subject, u.Limits); refusal != nil {
			return refusal
		}
	}
	for _, l := range []*apiv1.Limits{a.Limits, a.UserLimits} {
		if refusal := checkLimits(subject, l); refusal != nil {
			return refusal
		}
	}
	return nil
}

func (c *catalogue) checkQosList(subject string, list []string, first string) *apiv1.ErrorDetail {
	for _, name := range append(slices.Clip(list), first) {
		if name != "" && c.qos[name] == nil && !quota.MeansNone(c.v, name) {
			if c.v.Level() >= level.InUseRefusals && quota.QosOf(c.v, name) != nil {
				return bad(subject, "QOS %s is named by %s; remove it there first", name, subject)
			}
			return bad(subject, "there is no QOS %s", name)
		}
	}
	if first != "" && len(list) > 0 && !slices.Contains(list, first) {
		return bad(subject, "the default QOS %s is not among those allowed: %s", first, strings.Join(list, ", "))
	}
	return nil
}

func (c *catalogue) checkQos(q *apiv1.Qos) *apiv1.ErrorDetail {
	subject := state.EntryQos.Key(q.Name)
	if refusal := checkText("description", q.Description, maxTextBytes); refusal != nil {
		return refusal
	}
	if refusal := c.checkQosList(subject, q.Preempts, ""); refusal != nil {
		return refusal
	}
	if c.v.Level() >= level.Suspension && !slices.Equal(q.Preempts, c.v.Entry(subject).GetQos().GetPreempts()) {
		if circle := preempt.Circle(q, func(name string) *apiv1.Qos { return c.qos[name] }); circle != nil {
			return bad(subject, "jobs would end each other for ever: %s; take one of these out", strings.Join(circle, " preempts "))
		}
	}
	if q.PreemptMode == "suspend" && c.v.Level() < level.Suspension { // The sentence is part of the state at those levels.
		return bad(subject, "jobs are not suspended: their memory would stay on the GPUs; use requeue or cancel")
	}
	if _, known := apiv1.PreemptMode_value["PREEMPT_MODE_"+strings.ToUpper(q.PreemptMode)]; q.PreemptMode != "" && (!known || q.PreemptMode != strings.ToLower(q.PreemptMode)) {
		return bad(subject, "%q is not a preemption mode", q.PreemptMode)
	}
	if q.GetUsageFactor() > maxUsageFactor {
		return bad(subject, "the usage factor is %d thousandths; at most %d are possible", q.GetUsageFactor(), maxUsageFactor)
	}
	for _, l := range []*apiv1.Limits{q.Limits, q.UserLimits, q.AccountLimits} {
		if refusal := checkLimits(subject, l); refusal != nil {
			return refusal
		}
		if l != q.Limits && (l.GetGpuMinutes() > 0 || l.GetCpuMinutes() > 0 || l.GetWallS() > 0) {
			return bad(subject, "minutes are limited for a QOS as a whole, or for accounts and their users, not for each user in a QOS")
		}
	}
	return nil
}

func checkLimits(subject string, l *apiv1.Limits) *apiv1.ErrorDetail {
	if most := max(l.GetMemoryMb(), l.GetGpuMinutes(), l.GetCpuMinutes(), l.GetJobCpuMinutes(), l.GetJobGpuMinutes(),
		l.GetRunningCpuMinutes(), l.GetRunningGpuMinutes()); most > maxLimit {
		return bad(subject, "a limit of %d is too high; at most %d is possible, and a limit that is not set bounds nothing", most, maxLimit)
	}
	return nil
}

// checkGone refuses to remove what is in use.
func (c *catalogue) checkGone() *apiv1.ErrorDetail {
	inUse := func(kind tally.Kind, name, of string) uint64 {
		return c.v.Sums().Of(tally.Key{Kind: kind, Name: name, Of: of}).Submitted
	}
	for e := range c.v.Entries(state.EntryAccount) {
		a := e.GetAccount()
		now := c.accounts[a.Name]
		if now == nil {
			if jobs := c.v.Sums().Submitted(a.Name); jobs > 0 {
				return refuse("ACCOUNT_IN_USE", e.Key, "account %s has %d jobs that wait or run; cancel them, or wait for them, before it is removed", a.Name, jobs)
			}
		}
		for _, u := range a.Users {
			if jobs := inUse(tally.Member, a.Name, u.User); jobs > 0 && quota.MembershipOf(now, u.User) == nil {
				return refuse("ACCOUNT_IN_USE", e.Key, "user %s has %d jobs in account %s that wait or run; cancel them, or wait for them, before the user is removed there",
					u.User, jobs, a.Name)
			}
		}
	}
	for e := range c.v.Entries(state.EntryUser) {
		if name := e.GetUser().Name; c.users[name] == nil && len(c.members[name]) > 0 {
			return refuse("ACCOUNT_IN_USE", e.Key, "user %s is in account %s; remove the user there first", name, c.members[name][0])
		}
	}
	for e := range c.v.Entries(state.EntryQos) {
		name := e.GetQos().Name
		if c.qos[name] != nil {
			continue
		}
		if jobs := inUse(tally.Qos, name, ""); jobs > 0 {
			return refuse("ACCOUNT_IN_USE", e.Key, "%d pending or running jobs have QOS %s; cancel them, or wait for them, before it is removed", jobs, name)
		}
		for _, p := range c.partitions {
			if p.Qos == name {
				return refuse("ACCOUNT_IN_USE", e.Key, "partition %s has QOS %s; change the partition first", p.Name, name)
			}
		}
	}
	return nil
}

// settleUsers makes users of all members, and gives each a default account that it is in.
func (c *catalogue) settleUsers() {
	for name, accounts := range c.members { // each by itself: the order does not matter
		u := c.users[name]
		if u == nil {
			u = &apiv1.User{Name: name}
		}
		if !slices.Contains(accounts, u.DefaultAccount) {
			u = &apiv1.User{Name: u.Name, DefaultAccount: accounts[0], AdminLevel: u.AdminLevel}
		}
		c.users[name] = u
	}
	for name, u := range c.users {
		if len(c.members[name]) == 0 && u.DefaultAccount != "" {
			c.users[name] = &apiv1.User{Name: u.Name, AdminLevel: u.AdminLevel}
		}
	}
}

// difference returns what is new and what is gone, in the order of keys.
func (c *catalogue) difference() (put []*logv1.Entry, gone []string) {
	c.settleUsers()
	for _, name := range slices.Sorted(maps.Keys(c.accounts)) {
		key := state.EntryAccount.Key(name)
		if a := c.accounts[name]; name == state.RootAccount || !proto.Equal(a, c.v.Entry(key).GetAccount()) {
			put = append(put, &logv1.Entry{Key: key, Item: &logv1.Entry_Account{Account: a}})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.users)) {
		key := state.EntryUser.Key(name)
		if u := c.users[name]; !proto.Equal(u, c.v.Entry(key).GetUser()) {
			put = append(put, &logv1.Entry{Key: key, Item: &logv1.Entry_User{User: u}})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.qos)) {
		key := state.EntryQos.Key(name)
		if q := c.qos[name]; !proto.Equal(q, c.v.Entry(key).GetQos()) {
			put = append(put, &logv1.Entry{Key: key, Item: &logv1.Entry_Qos{Qos: q}})
		}
	}
	for e := range c.v.Entries(state.EntryAccount) {
		if c.accounts[e.GetAccount().Name] == nil {
			gone = append(gone, e.Key)
		}
	}
	for e := range c.v.Entries(state.EntryUser) {
		if c.users[e.GetUser().Name] == nil {
			gone = append(gone, e.Key)
		}
	}
	for e := range c.v.Entries(state.EntryQos) {
		if c.qos[e.GetQos().Name] == nil {
			gone = append(gone, e.Key)
		}
	}
	for e := range c.v.Entries(state.EntryUsage) { // What was used in an account that is gone is gone with it.
		if u := e.GetUsage(); u.Qos != "" && c.qos[u.Qos] == nil || u.Qos == "" && c.accounts[u.Account] == nil {
			gone = append(gone, e.Key)
		}
	}
	return put, gone
}

// reset returns the records of use that are to be forgotten.
func (c *catalogue) reset(paths []string) (keys []string, refusal *apiv1.ErrorDetail) {
	for _, path := range paths {
		account, name, one := strings.Cut(path, "/")
		if isQos := account == QosUsage; isQos && c.qos[name] == nil || !isQos && c.accounts[account] == nil {
			return nil, bad("usage/"+path, "there is no account or QOS %s whose usage could be reset", path)
		}
		for e := range c.v.Entries(state.EntryUsage) {
			if u := e.GetUsage(); one && e.Key == state.EntryUsage.Key(path) || !one && u.Qos == "" && c.isBelow(u.Account, account) {
				keys = append(keys, e.Key)
			}
		}
	}
	return keys, nil
}

func (c *catalogue) isBelow(account, above string) bool {
	for range maxDepth + 1 {
		if account == above || above == state.RootAccount {
			return true
		}
		a := c.accounts[account]
		if a == nil || a.Parent == "" {
			return false
		}
		account = a.Parent
	}
	return false
}

func checkText(name, text string, limit int) *apiv1.ErrorDetail {
	if len(text) > limit || strings.ContainsRune(text, 0) {
		return bad(name, "the %s has %d bytes, or a zero byte; at most %d are allowed", name, len(text), limit)
	}
	return nil
}

// allowsName adds "@" to what validName allows. Sites use it for accounts such as lab@h100, and for the users of a domain.
func (c *catalogue) allowsName(name string) bool {
	if c.v.Level() >= level.SlurmDetails {
		name = strings.ReplaceAll(name, "@", "_")
	}
	return validName(name)
}

// validName allows what is safe in Slurm's lists and in keys.
func validName(name string) bool {
	return name != "" && len(name) <= maxNameBytes && !strings.ContainsFunc(name, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '_' && r != '-' && r != '.'
	})
}
