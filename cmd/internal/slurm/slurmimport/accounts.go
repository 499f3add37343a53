package slurmimport

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// fairshareParent is how a dump writes Fairshare=parent.
const fairshareParent = "2147483647"

var validName = lazyregexp.New(`^[\w.-]{1,64}$`)

func isValidName(name string) bool { return validName.MatchString(name) }

func (im *importer) convertAccounting() error {
	var statements []statement
	if im.sources.Qos != "" {
		table, err := im.readQosTable(im.sources.Qos)
		if err != nil {
			return err
		}
		statements = table
	}
	if im.sources.Dump != "" {
		dump, err := im.readDump(im.sources.Dump)
		if err != nil {
			return err
		}
		statements = append(statements, dump...)
	}
	tree := accountTree{im: im, byName: map[string]*apiv1.Account{}, users: map[string]*apiv1.User{}, members: map[[2]string]bool{}}
	for _, s := range statements {
		tree.add(s)
	}
	tree.finish()
	im.convertEnforcement()
	return nil
}

func (im *importer) convertEnforcement() {
	f := im.globals.take("AccountingStorageEnforce")
	words := value.Names(f.text())
	has := func(some ...string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return slices.Contains(some, word) })
	}
	switch {
	case f == nil:
	case !has("associations", "limits", "qos", "safe", "wckeys", "all", "1", "2", "yes"):
		im.note(NotNeeded, f, "accounts are not enforced without enforce_accounts")
	case im.sources.Dump == "":
		im.note(NotCarried, f, "without accounts it would refuse every job; give them with --sacctmgr-dump")
	default:
		im.cluster.Settings.EnforceAccounts = true
		if !has("all") && !(has("qos") && has("safe")) {
			im.note(Changed, f, "enforce_accounts is associations, limits, qos and safe together")
		}
	}
	if has("wckeys", "nojobs", "nosteps") {
		im.note(NotCarried, f, "wckeys, nojobs and nosteps are not supported")
	}
}

// accountTree converts the lines of a dump in order.
type accountTree struct {
	im     *importer
	byName map[string]*apiv1.Account
	users  map[string]*apiv1.User
	// members has each account and user that is converted.
	members map[[2]string]bool
	// parent is the account of the last Parent line; nil if that was not converted.
	parent *apiv1.Account
}

func (t *accountTree) add(s statement) {
	head := s[0]
	name := strings.ToLower(head.value)
	switch {
	case head.is("Parent"):
		if name == state.RootAccount {
			t.root()
		}
		t.parent = t.byName[name]
	case head.is("Cluster"):
		t.parent = t.root()
		t.convertAccount(t.parent, s[1:])
	case !isValidName(strings.ReplaceAll(name, "@", "_")):
		t.im.noteAll(NotCarried, s, "a name has at most 64 letters, digits, '_', '-', '.' and '@'")
	case head.is("QOS"):
		t.im.convertQos(s)
	case t.parent == nil:
		t.im.noteAll(NotCarried, s, "its Parent is not defined before it, or was not converted")
	case head.is("User"):
		t.addUser(s)
	case t.byName[name] != nil:
		t.im.noteAll(NotCarried, s, "the account is defined already")
	default:
		account := t.newAccount(name)
		if t.parent.Name != state.RootAccount {
			account.Parent = t.parent.Name
		}
		t.convertAccount(account, s[1:])
	}
}

func (t *accountTree) newAccount(name string) *apiv1.Account {
	account := &apiv1.Account{Name: name}
	t.byName[name] = account
	t.im.cluster.Accounts = append(t.im.cluster.Accounts, account)
	return account
}

func (t *accountTree) root() *apiv1.Account {
	if root := t.byName[state.RootAccount]; root != nil {
		return root
	}
	root := t.newAccount(state.RootAccount)
	root.Description, root.Organization = "default root account", state.RootAccount
	return root
}

func (t *accountTree) convertAccount(a *apiv1.Account, s statement) {
	a.Description = cmp.Or(s.take("Description").text(), a.Description)
	a.Organization = cmp.Or(s.take("Organization").text(), a.Organization)
	a.Shares = t.shares(s)
	a.Limits = t.im.limits(s, groupCountKeys, groupKeys)
	a.UserLimits = t.im.limits(s, perJobKeys, perUserKeys) // As in Slurm, users and sub-accounts may override them.
	a.Qos, a.DefaultQos = t.qosOf(s, t.parent)
}

func (t *accountTree) addUser(s statement) {
	name, options := s[0].value, s[1:]
	if t.members[[2]string{t.parent.Name, name}] {
		t.im.noteAll(NotCarried, s, "a user has one membership in an account, for all partitions; the first line is used")
		return
	}
	t.members[[2]string{t.parent.Name, name}] = true
	if f := options.find("Partition"); f != nil {
		t.im.note(Changed, f, "the membership and its limits hold in all partitions")
	}
	member := &apiv1.Membership{User: name, Shares: t.shares(options)}
	if counts := t.im.limits(options, groupCountKeys); counts != nil {
		member.GroupJobs, member.GroupSubmitted = counts.Jobs, counts.Submitted
	}
	member.Limits = t.im.limits(options, groupKeys, perJobKeys, perUserKeys)
	member.Qos, member.DefaultQos = t.qosOf(options, t.parent)
	t.parent.Users = append(t.parent.Users, member)

	user := t.users[name]
	if user == nil {
		user = &apiv1.User{Name: name}
		t.users[name] = user
		t.im.cluster.Users = append(t.im.cluster.Users, user)
	}
	user.DefaultAccount = cmp.Or(strings.ToLower(options.take("DefaultAccount").text()), user.DefaultAccount)
	level := options.take("AdminLevel")
	isAdmin := strings.HasPrefix(strings.ToLower(level.text()), "admin")
	if name != "root" && (isAdmin || strings.EqualFold(level.text(), "Operator")) {
		user.AdminLevel = apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR
		if isAdmin {
			t.im.note(Changed, level, "the user is an operator; to make an admin, add the uid to operator_uids")
		}
	}
}

// shares returns 0 for Slurm's default of 1, which is Muster's too.
func (t *accountTree) shares(s statement) uint32 {
	f := s.take("Fairshare", "Share", "Shares")
	switch strings.ToLower(f.text()) {
	case "", "1":
		return 0
	case "parent", fairshareParent:
		t.im.note(Changed, f, "Fairshare=parent is not supported; the share is 1")
		return 0
	case "0":
		t.im.note(Changed, f, "the smallest share is 1")
	}
	return t.im.number(f)
}

// inherited returns the QOS list and the default QOS that hold below an account.
func (t *accountTree) inherited(a *apiv1.Account) (list []string, byDefault string) {
	for a != nil {
		if list == nil {
			list = a.Qos
		}
		byDefault = cmp.Or(byDefault, a.DefaultQos)
		if a.Name == state.RootAccount {
			break
		}
		a = t.byName[cmp.Or(a.Parent, state.RootAccount)]
	}
	if list == nil {
		list = []string{quota.Normal}
	}
	return list, byDefault
}

// qosOf returns an association's own QOS list, with "+high" and "-low" resolved against its parent's, and its own default.
func (t *accountTree) qosOf(s statement, parent *apiv1.Account) (list []string, byDefault string) {
	inherited, inheritedDefault := t.inherited(parent)
	f := s.take("QOS", "QosLevel")
	words := value.Names(f.text())
	if len(words) > 0 && strings.ContainsAny(words[0][:1], "+-") {
		list = slices.Clone(inherited)
	}
	for _, word := range words {
		name := strings.TrimLeft(word, "+-")
		list = slices.DeleteFunc(list, func(other string) bool { return other == name })
		if word[0] != '-' {
			list = append(list, name)
		}
	}
	if f != nil && len(list) == 0 {
		list = nil
		t.im.note(NotCarried, f, "an empty QOS list is not possible; the parent's list applies")
	}
	defaultField := s.take("DefaultQOS", "DefQOS")
	byDefault = strings.ToLower(defaultField.text())
	if byDefault != "" && list != nil && !slices.Contains(list, byDefault) {
		t.im.note(NotCarried, defaultField, "it is not in the association's QOS list")
		byDefault = ""
	}
	// Without a default, Slurm gives a job the only QOS that it may have.
	if byDefault == "" && inheritedDefault == "" && len(list) == 1 && list[0] != quota.Normal {
		byDefault = list[0]
	}
	return list, byDefault
}

// finish keeps the user records that say more than a membership does.
func (t *accountTree) finish() {
	memberships := map[string]int{}
	for member := range t.members {
		memberships[member[1]]++
	}
	t.im.cluster.Users = slices.DeleteFunc(t.im.cluster.Users, func(user *apiv1.User) bool {
		if user.DefaultAccount != "" && !t.members[[2]string{user.DefaultAccount, user.Name}] {
			t.im.note(NotCarried, &field{key: "DefaultAccount", value: user.DefaultAccount, file: t.im.sources.Dump},
				"user %s is not a member of it", user.Name)
			user.DefaultAccount = ""
		}
		return memberships[user.Name] == 1 && user.AdminLevel == apiv1.AdminLevel_ADMIN_LEVEL_UNSPECIFIED
	})
}

func (im *importer) findQos(name string) *apiv1.Qos {
	if i := slices.IndexFunc(im.cluster.Qos, func(qos *apiv1.Qos) bool { return qos.Name == name }); i >= 0 {
		return im.cluster.Qos[i]
	}
	return nil
}

// qosNamed returns a QOS that something refers to. One that the files do not define is created empty.
func (im *importer) qosNamed(name string) *apiv1.Qos {
	qos := im.findQos(name)
	if qos != nil {
		return qos
	}
	if name != quota.Normal {
		im.note(NotCarried, &field{key: "QOS", value: name, file: cmp.Or(im.sources.Dump, im.sources.SlurmConf)},
			`the QOS is used but not defined, so it has NO LIMITS; give the output of "sacctmgr -P show qos" with --qos`)
	}
	qos = &apiv1.Qos{Name: name}
	im.cluster.Qos = append(im.cluster.Qos, qos)
	return qos
}

func (im *importer) convertQos(line statement) {
	name, s := strings.ToLower(line[0].value), line[1:]
	if im.findQos(name) != nil {
		im.noteAll(NotNeeded, line, "the QOS is defined already")
		return
	}
	qos := &apiv1.Qos{
		Name:          name,
		Description:   s.take("Description", "Descr").text(),
		Priority:      im.number(s.take("Priority")),
		Limits:        im.limits(s, groupCountKeys, groupKeys, perJobKeys),
		UserLimits:    im.limits(s, perUserKeys),
		AccountLimits: im.limits(s, perAccountKeys),
	}
	im.cluster.Qos = append(im.cluster.Qos, qos)
	if f := s.take("UsageFactor"); f != nil {
		if factor, ok := scaleNumber(f.value, 1000); !ok {
			im.note(NotCarried, f, "expected a number")
		} else if factor != 1000 {
			qos.UsageFactor = &factor
		}
	}
	flags := s.take("Flags")
	for _, flag := range value.Names(flags.text()) {
		if flag == "denyonlimit" {
			qos.DenyOnLimit = true
		} else {
			im.note(NotCarried, flags, "the flag %s is not supported; only DenyOnLimit is", flag)
		}
	}
	if f := s.take("GraceTime"); strings.Contains(f.text(), ":") {
		qos.PreemptGraceS = im.seconds(f)
	} else {
		qos.PreemptGraceS = im.number(f)
	}
	if f := s.take("PreemptExemptTime"); f != nil && f.value != "-1" {
		qos.PreemptExemptS = proto.Uint32(im.seconds(f))
	}
	preempts, modeField := s.take("Preempt"), s.take("PreemptMode")
	mode := im.preemptMode(modeField)
	if im.preemptType() != "qos" {
		if preempts != nil {
			im.note(NotNeeded, preempts, "Slurm uses it only with PreemptType=preempt/qos")
		}
		if mode != apiv1.PreemptMode_PREEMPT_MODE_UNSPECIFIED {
			im.note(NotNeeded, modeField, "Slurm uses it only with PreemptType=preempt/qos")
		}
		return
	}
	qos.PreemptWithin = hasWithin(modeField)
	qos.Preempts = value.Names(strings.ReplaceAll(preempts.text(), "+", ""))
	if mode != apiv1.PreemptMode_PREEMPT_MODE_UNSPECIFIED {
		qos.PreemptMode = modeWord(mode)
	}
}

// completeQos defines every QOS that is referred to.
func (im *importer) completeQos() {
	refer := func(list []string, byDefault string) {
		for _, name := range append(slices.Clip(list), byDefault) {
			if name != "" && name != quota.Normal {
				im.qosNamed(name)
			}
		}
	}
	for _, a := range im.cluster.Accounts {
		refer(a.Qos, a.DefaultQos)
		for _, member := range a.Users {
			refer(member.Qos, member.DefaultQos)
		}
	}
	for _, p := range im.cluster.Partitions {
		refer(slices.Concat(p.AllowQos, p.DenyQos), p.Qos)
	}
	// Jobs without a QOS get the name and the limits of "normal" only if that is their default.
	if len(im.cluster.Accounts) > 0 && im.findQos(quota.Normal) != nil {
		root := im.cluster.Accounts[0]
		if root.DefaultQos == "" && (root.Qos == nil || slices.Contains(root.Qos, quota.Normal)) {
			root.DefaultQos = quota.Normal
		}
	}
}
