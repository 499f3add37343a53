package sacctmgr

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/cmd/internal/slurm/dumpfile"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// errUnchanged means that the cluster has all that a file says.
var errUnchanged = errors.New("nothing to change")

// loader applies the lines of a dump to a copy of the accounts.
type loader struct {
	// next has the accounts as they are to be.
	next *call
	// cluster is the name that the file's Cluster line must have; empty means any.
	cluster string
	parent  string
	// coordinators has the users that coordinate each account, which a later line may create.
	coordinators map[string][]string
}

// load makes one request of a file: it adds and changes what the file has, and with clean also removes all else.
func (c *call) load(arguments fileArguments) error {
	text, err := textfile.ReadFile(c.resolvePath(arguments.file))
	if err != nil {
		return err
	}
	l := &loader{next: &call{have: proto.CloneOf(c.have)}, cluster: c.cluster.ClusterName(), parent: root, coordinators: map[string][]string{}}
	if arguments.cluster != "" {
		if !strings.EqualFold(arguments.cluster, l.cluster) {
			return fmt.Errorf("Cluster %s doesn't exist: this is cluster %s", arguments.cluster, l.cluster)
		}
		l.cluster = ""
	}
	if arguments.clean {
		l.next.have = &apiv1.ListAccountsResponse{}
		l.next.withRoot()
	}
	statements := 0
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		statements++
		if err := l.applyLine(line); err != nil {
			return fmt.Errorf("%s:%d: %w", arguments.file, i+1, err)
		}
	}
	if statements == 0 {
		return fmt.Errorf("%s has no Cluster, Account, User or QOS line; write it with sacctmgr dump", arguments.file)
	}
	if err := l.applyCoordinators(); err != nil {
		return err
	}
	c.request.Qos = listChanges(c, "qos", c.have.Qos, l.next.have.Qos)
	c.request.Accounts = listChanges(c, "account", c.have.Accounts, l.next.have.Accounts)
	c.request.Users = listChanges(c, "user", c.have.Users, l.next.have.Users)
	if c.out.Len() == 0 {
		return errUnchanged
	}
	return nil
}

type namedRecord interface {
	proto.Message
	GetName() string
}

// listChanges describes the differences, returns the new and changed records, and adds the removed ones to the request.
func listChanges[T namedRecord](c *call, kind string, before, after []T) (changed []T) {
	unmatched := make(map[string]T, len(before))
	for _, each := range before {
		unmatched[each.GetName()] = each
	}
	for _, each := range after {
		old, exists := unmatched[each.GetName()]
		delete(unmatched, each.GetName())
		switch {
		case !exists:
			c.say(" Adding %s %s", kind, each.GetName())
		case !proto.Equal(old, each):
			c.say(" Modifying %s %s", kind, each.GetName())
		default:
			continue
		}
		changed = append(changed, each)
	}
	for _, name := range slices.Sorted(maps.Keys(unmatched)) {
		c.say(" Deleting %s %s", kind, name)
		c.request.Remove = append(c.request.Remove, kind+"/"+name)
	}
	return changed
}

func (l *loader) applyLine(text string) error {
	line, ok := dumpfile.Parse(text)
	if !ok {
		return errors.New("this is not a Cluster, Parent, Account, User or QOS line")
	}
	if line.Unread != "" {
		return fmt.Errorf("%q is not of the form :KEY=VALUE", line.Unread)
	}
	name, settings := strings.ToLower(line.Name), listSettings(line.Options)
	switch strings.ToLower(line.Kind) {
	case "cluster":
		if l.cluster != "" && !strings.EqualFold(name, l.cluster) {
			return fmt.Errorf("the file is of cluster %s; to load it here, add cluster=%s", line.Name, l.cluster)
		}
		return applyFromFile(l.next.accountTarget(l.next.account(root)), settings)
	case "parent":
		if l.next.account(name) == nil {
			return fmt.Errorf("parent %s does not exist; its Account line must come first", name)
		}
		l.parent = name
		return applyFromFile(&target{}, settings)
	case "qos":
		if l.next.qos(name) == nil {
			l.next.have.Qos = append(l.next.have.Qos, &apiv1.Qos{Name: name})
		}
		return applyFromFile(qosTarget(l.next.qos(name)), settings)
	case "account":
		return l.applyAccount(name, settings)
	default:
		return l.applyUser(line.Name, settings)
	}
}

// listSettings gives each item of "QOS='+a,-b'" its own assignment.
func listSettings(options []dumpfile.Option) []assignment {
	var settings []assignment
	for _, option := range options {
		a := spellOut(assignment{key: strings.ToLower(option.Key), value: option.Value, sign: '='})
		isList := a.key == "qos" || a.key == "preempt"
		if !isList || strings.IndexAny(a.value, "+-") != 0 {
			settings = append(settings, a)
			continue
		}
		for _, item := range value.Names(a.value) {
			if item[0] == '+' || item[0] == '-' {
				a.sign, item = item[0], item[1:]
			}
			a.value = item
			settings = append(settings, a)
		}
	}
	return settings
}

func applyFromFile(t *target, settings []assignment) error {
	for _, a := range settings {
		err := t.set(a)
		if errors.Is(err, errUnknown) {
			return fmt.Errorf("%s is not supported on this line; remove it, or convert the file with `muster import slurm`", a.key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (l *loader) applyAccount(name string, settings []assignment) error {
	account := l.next.account(name)
	if account == nil {
		account = &apiv1.Account{Name: name, Parent: l.parent}
		l.next.have.Accounts = append(l.next.have.Accounts, account)
	}
	if name != root && parentOf(account) != l.parent {
		account.Parent = l.parent
	}
	return applyFromFile(l.next.accountTarget(account), settings)
}

func (l *loader) applyUser(name string, settings []assignment) error {
	user := l.next.user(name)
	if user == nil {
		user = &apiv1.User{Name: name, DefaultAccount: l.parent}
		l.next.have.Users = append(l.next.have.Users, user)
	}
	if account, given := take(&settings, "defaultaccount"); given {
		user.DefaultAccount = strings.ToLower(account)
	}
	if word, given := take(&settings, "adminlevel"); given {
		level, err := adminLevel(word)
		if err != nil {
			return err
		}
		user.AdminLevel = level
	}
	coordinated, _ := take(&settings, "coordinator")
	for _, account := range value.Names(coordinated) {
		l.coordinators[account] = append(l.coordinators[account], name)
	}
	account := l.next.account(l.parent)
	if member(account, name) == nil {
		account.Users = append(account.Users, &apiv1.Membership{User: name})
	}
	return applyFromFile(l.next.memberTarget(account, member(account, name)), settings)
}

func (l *loader) applyCoordinators() error {
	for _, name := range slices.Sorted(maps.Keys(l.coordinators)) {
		account := l.next.account(name)
		if account == nil {
			return fmt.Errorf("user %s is to coordinate account %s, which does not exist", l.coordinators[name][0], name)
		}
		for _, user := range l.coordinators[name] {
			if !slices.Contains(account.Coordinators, user) {
				account.Coordinators = append(account.Coordinators, user)
			}
		}
	}
	return nil
}
