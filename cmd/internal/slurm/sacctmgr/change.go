package sacctmgr

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	root            = "root"
	rootDescription = "default root account"
)

// withRoot adds the root account where nothing was changed yet: it is always there.
func (c *call) withRoot() {
	if c.account(root) == nil {
		c.have.Accounts = append(c.have.Accounts, &apiv1.Account{Name: root, Description: rootDescription, Organization: root})
	}
}

// findNamed returns the record with a name, or nil.
func findNamed[T interface{ GetName() string }](records []T, name string) (none T) {
	if i := slices.IndexFunc(records, func(each T) bool { return each.GetName() == name }); i >= 0 {
		return records[i]
	}
	return none
}

func (c *call) account(name string) *apiv1.Account {
	return cmp.Or(c.changed.find(c.request.GetAccounts(), name), c.known.find(c.have.Accounts, name))
}

// edit returns an account as it is to be.
func (c *call) edit(name string) *apiv1.Account {
	if a := c.changed.find(c.request.Accounts, name); a != nil {
		return a
	}
	a := proto.CloneOf(c.account(name))
	c.request.Accounts = append(c.request.Accounts, a)
	return a
}

func (c *call) user(name string) *apiv1.User { return findNamed(c.have.Users, name) }

func (c *call) qos(name string) *apiv1.Qos { return findNamed(c.have.Qos, name) }

func member(a *apiv1.Account, user string) *apiv1.Membership {
	for _, m := range a.GetUsers() {
		if m.User == user {
			return m
		}
	}
	return nil
}

// apply writes the settings of modify; a key that is not known ends everything.
func apply(t *target, list []assignment) error {
	return applyWithHint(t, list, "Use keyword 'where' to modify condition")
}

// applyToNew writes the settings of add, which has no conditions.
func applyToNew(t *target, list []assignment) error {
	return applyWithHint(t, list, "Muster has no such setting for this entity; leave it out")
}

func applyWithHint(t *target, list []assignment, hint string) error {
	for _, a := range list {
		err := t.set(a)
		if errors.Is(err, errUnknown) {
			if a.key == "partition" {
				hint = "Associations are not per partition; leave it out, and restrict the partition with AllowAccounts or AllowQos"
			}
			return fmt.Errorf("Unknown option: %s=%s\n %s", a.key, a.value, hint)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *call) accountTarget(a *apiv1.Account) *target {
	return &target{group: &a.Limits, each: &a.UserLimits, shares: &a.Shares, qos: &a.Qos, defaultQos: &a.DefaultQos, about: &a.Description,
		organization: &a.Organization, parent: &a.Parent, effectiveQos: func() []string { return c.effectiveQos(a, nil) }}
}

func (c *call) memberTarget(a *apiv1.Account, m *apiv1.Membership) *target {
	return &target{member: m, group: &m.Limits, each: &m.Limits, shares: &m.Shares, qos: &m.Qos, defaultQos: &m.DefaultQos,
		effectiveQos: func() []string { return c.effectiveQos(a, m) }}
}

func qosTarget(q *apiv1.Qos) *target {
	return &target{group: &q.Limits, each: &q.UserLimits, account: &q.AccountLimits, about: &q.Description, quality: q}
}

func (c *call) say(format string, args ...any) { fmt.Fprintf(&c.out, format+"\n", args...) }

var (
	errNothingAdded    = errors.New("Nothing new added.")
	errNothingModified = errors.New("Nothing modified")
	errNothingDeleted  = errors.New("Nothing deleted")
)

// add makes what is not there yet.
func (c *call) add(entity string, w *spec) error {
	settings := slices.Concat(w.where, w.set)
	take(&settings, "cluster", "clusters") // There is one.
	switch entity {
	case "accounts":
		more, _ := take(&settings, "account")
		return c.addAccounts(append(w.names, value.Names(more)...), settings)
	case "coordinators":
		return c.addCoordinators(w)
	case "users":
		more, _ := take(&settings, "user")
		return c.addUsers(append(w.names, value.Names(more)...), settings)
	default:
		var added []string
		for _, name := range w.names {
			if c.qos(name) != nil {
				continue
			}
			q := &apiv1.Qos{Name: name, Description: name}
			if err := applyToNew(qosTarget(q), settings); err != nil {
				return err
			}
			c.request.Qos = append(c.request.Qos, q)
			added = append(added, name)
		}
		if len(added) == 0 {
			return errNothingAdded
		}
		c.say(" Adding QOS(s)\n  %s\n Settings", strings.Join(added, "\n  "))
		c.settings(c.request.Qos[0].Description, "", settings)
		return nil
	}
}

// settings lists what was given.
func (c *call) settings(description, organization string, list []assignment) {
	if description != "" {
		c.say("  Description     = %s", description)
	}
	if organization != "" {
		c.say("  Organization    = %s", organization)
	}
	for _, a := range list {
		if a.key != "description" && a.key != "organization" && a.key != "parent" {
			c.say("  %-15s = %s", a.key, a.value)
		}
	}
}

func (c *call) addAccounts(names []string, settings []assignment) error {
	var added []string
	for _, name := range names {
		if c.account(name) != nil {
			continue
		}
		a := &apiv1.Account{Name: name, Description: name, Parent: root}
		if err := applyToNew(c.accountTarget(a), settings); err != nil {
			return err
		}
		if c.account(a.Parent) == nil {
			return fmt.Errorf("Parent account '%s' doesn't exist. Add it first.", a.Parent)
		}
		if a.Organization == "" {
			if a.Organization = a.Parent; a.Parent == root {
				a.Organization = name
			}
		}
		c.request.Accounts = append(c.request.Accounts, a)
		added = append(added, name)
	}
	if len(added) == 0 {
		return errNothingAdded
	}
	first := c.request.Accounts[0]
	c.say(" Adding Account(s)\n  %s\n Settings", strings.Join(added, "\n  "))
	c.settings(first.Description, first.Organization, settings)
	c.say(" Associations =")
	for _, name := range added {
		c.say("  C = %-10s A = %-20s", c.cluster.ClusterName(), name)
	}
	if len(settings) > 0 {
		c.say(" Settings")
	}
	if first.Parent != root {
		c.say("  Parent        = %s", first.Parent)
	}
	return nil
}

func (c *call) addUsers(names []string, settings []assignment) error {
	accounts, _ := take(&settings, "account", "accounts")
	first, given := take(&settings, "defaultaccount")
	level, leveled := take(&settings, "adminlevel", "admin")
	accounts = cmp.Or(accounts, first)
	if accounts == "" {
		return errors.New("Need name of account to add user to.")
	}
	admin, err := adminLevel(level)
	if leveled && err != nil {
		return err
	}
	var users, lines []string
	for _, name := range names {
		for _, account := range value.Names(accounts) {
			if c.account(account) == nil {
				return fmt.Errorf("This account '%s' doesn't exist.\n        Contact your admin to add this account.", account)
			}
			if member(c.account(account), name) != nil {
				continue
			}
			m := &apiv1.Membership{User: name}
			if err := applyToNew(c.memberTarget(c.account(account), m), settings); err != nil {
				return err
			}
			a := c.edit(account)
			a.Users = append(a.Users, m)
			lines = append(lines, fmt.Sprintf("  C = %-10s A = %-20s U = %-9s", c.cluster.ClusterName(), account, name))
		}
		if c.user(name) == nil || given || leveled {
			u := &apiv1.User{Name: name, DefaultAccount: value.Names(accounts)[0], AdminLevel: admin}
			if old := c.user(name); old != nil {
				u = proto.CloneOf(old)
				if leveled {
					u.AdminLevel = admin
				}
			} else {
				users = append(users, name)
			}
			if given {
				u.DefaultAccount = strings.ToLower(first)
			}
			c.request.Users = append(c.request.Users, u)
		}
	}
	if len(lines) == 0 && len(c.request.Users) == 0 {
		return errNothingAdded
	}
	if len(users) > 0 {
		c.say(" Adding User(s)\n  %s\n Settings", strings.Join(users, "\n  "))
	}
	c.say(" Associations =\n%s", strings.Join(lines, "\n"))
	if len(settings) > 0 {
		c.say(" Non Default Settings")
	}
	c.settings("", "", settings)
	return nil
}

func adminLevel(word string) (apiv1.AdminLevel, error) {
	switch word = strings.ToLower(word); {
	case word == "none" || word == "":
		return apiv1.AdminLevel_ADMIN_LEVEL_UNSPECIFIED, nil
	case word != "" && (strings.HasPrefix("operator", word) || strings.HasPrefix("administrator", word)):
		return apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR, nil
	}
	return 0, fmt.Errorf("Invalid value for adminlevel: %s. It is None or Operator", word)
}

// modify changes what is there.
func (c *call) modify(entity string, w *spec) error {
	if len(w.set) == 0 {
		return errors.New("You didn't give me anything to set")
	}
	if err := c.resolveConditions(entity, w); err != nil {
		return err
	}
	if w.matchesNothing {
		return c.modified("", nil, nil)
	}
	switch entity {
	case "accounts":
		return c.modifyAccounts(w)
	case "users":
		return c.modifyUsers(w)
	}
	candidates := c.have.Qos
	if slices.Contains(w.names, normalQos) { // Modifying it by name stores it.
		candidates = c.qosWithNormal()
	}
	var changed []string
	for _, q := range candidates {
		if !w.selects(q.Name) {
			continue
		}
		q = proto.CloneOf(q)
		if err := apply(qosTarget(q), w.set); err != nil {
			return err
		}
		c.request.Qos = append(c.request.Qos, q)
		changed = append(changed, "  "+q.Name)
	}
	return c.modified("qos", changed, w.where)
}

// modified says what changes.
func (c *call) modified(what string, lines []string, left []assignment) error {
	if len(left) > 0 {
		return fmt.Errorf("Unknown condition: %s=%s", left[0].key, left[0].value)
	}
	if len(lines) == 0 {
		return errNothingModified
	}
	c.say(" Modified %s...\n%s", what, strings.Join(lines, "\n"))
	return nil
}

// takeUsageReset reports whether RawUsage=0 is among the settings.
func takeUsageReset(w *spec) (bool, error) {
	usage, given := take(&w.set, "rawusage")
	if given && usage != "0" {
		return false, errors.New("usage can only be reset: write RawUsage=0")
	}
	return given, nil
}

func (c *call) modifyAccounts(w *spec) error {
	reset, err := takeUsageReset(w)
	if err != nil {
		return err
	}
	var lines []string
	for _, a := range c.have.Accounts {
		if !w.selects(a.Name) {
			continue
		}
		if reset {
			c.request.ResetUsage = append(c.request.ResetUsage, a.Name)
		}
		a = c.edit(a.Name)
		if err := apply(c.accountTarget(a), w.set); err != nil {
			return err
		}
		line := fmt.Sprintf("  C = %-10.10s A = %s", c.cluster.ClusterName(), a.Name)
		if a.Name != root {
			line += " of " + parentOf(a)
		}
		lines = append(lines, line)
	}
	return c.modified("account associations", lines, w.where)
}

func (c *call) modifyUsers(w *spec) error {
	accounts, some := take(&w.where, "account", "accounts")
	level, leveled := take(&w.set, "adminlevel", "admin")
	first, given := take(&w.set, "defaultaccount")
	first = strings.ToLower(first)
	admin, err := adminLevel(level)
	if err != nil {
		return err
	}
	reset, err := takeUsageReset(w)
	if err != nil {
		return err
	}
	var people, lines []string
	for _, u := range c.have.Users {
		if !w.selects(u.Name) {
			continue
		}
		if leveled || given {
			u = proto.CloneOf(u)
			if leveled {
				u.AdminLevel = admin
			}
			if given {
				if member(c.account(first), u.Name) == nil {
					return fmt.Errorf("Can't modify because these users aren't associated with new default account '%s'...\n  U = %s C = %s", first, u.Name,
						c.cluster.ClusterName())
				}
				u.DefaultAccount = first
			}
			c.request.Users = append(c.request.Users, u)
			people = append(people, "  "+u.Name)
		}
		if len(w.set) == 0 && !reset {
			continue
		}
		for _, a := range c.have.Accounts {
			if some && !slices.Contains(value.Names(accounts), a.Name) || member(a, u.Name) == nil {
				continue
			}
			if reset {
				c.request.ResetUsage = append(c.request.ResetUsage, a.Name+"/"+u.Name)
			}
			if err := apply(c.memberTarget(a, member(c.edit(a.Name), u.Name)), w.set); err != nil {
				return err
			}
			lines = append(lines, fmt.Sprintf("  C = %-10.10s A = %-20.20s U = %-9.9s", c.cluster.ClusterName(), a.Name, u.Name))
		}
	}
	if len(lines) == 0 && len(people) > 0 {
		return c.modified("users", people, w.where)
	}
	return c.modified("user associations", lines, w.where)
}

// remove takes away accounts with their members, users with their memberships, or qualities of service.
func (c *call) remove(entity string, w *spec) error {
	if err := c.resolveConditions(entity, w); err != nil {
		return err
	}
	if w.matchesNothing {
		return errNothingDeleted
	}
	if len(w.names) == 0 && len(w.where) == 0 {
		return errors.New("No conditions given to remove, not executing.")
	}
	if entity == "users" {
		return c.removeUsers(w)
	}
	if entity == "coordinators" {
		return c.removeCoordinators(w)
	}
	if len(w.where) > 0 {
		return fmt.Errorf("Unknown condition: %s=%s", w.where[0].key, w.where[0].value)
	}
	var gone []string
	for _, name := range w.names {
		if entity == "qos" && c.qos(name) != nil {
			c.request.Remove = append(c.request.Remove, "qos/"+name)
			gone = append(gone, name)
		} else if entity == "accounts" && c.account(name) != nil {
			c.request.Remove = append(c.request.Remove, "account/"+name)
			gone = append(gone, name)
		}
	}
	if len(gone) == 0 {
		return errNothingDeleted
	}
	what := "accounts"
	if entity == "qos" {
		what = "QOS(s)"
	}
	c.say(" Deleting %s...\n  %s", what, strings.Join(gone, "\n  "))
	return nil
}

func (c *call) removeUsers(w *spec) error {
	accounts, some := take(&w.where, "account", "accounts")
	if len(w.where) > 0 {
		return fmt.Errorf("Unknown condition: %s=%s", w.where[0].key, w.where[0].value)
	}
	var lines, gone []string
	for _, u := range c.have.Users {
		if !w.selects(u.Name) {
			continue
		}
		left, removed := 0, 0
		for _, a := range c.have.Accounts {
			switch {
			case member(a, u.Name) == nil:
			case some && !slices.Contains(value.Names(accounts), a.Name):
				left++
			default:
				next := c.edit(a.Name)
				next.Users = slices.DeleteFunc(next.Users, func(m *apiv1.Membership) bool { return m.User == u.Name })
				removed++
				lines = append(lines, fmt.Sprintf("  C = %-10.10s A = %-10.10s U = %-9.9s", c.cluster.ClusterName(), a.Name, u.Name))
			}
		}
		if left == 0 && (removed > 0 || !some) {
			c.request.Remove = append(c.request.Remove, "user/"+u.Name)
			gone = append(gone, u.Name)
			c.dropCoordinators([]string{u.Name}, nil)
		}
	}
	switch {
	case len(gone)+len(lines) == 0:
		return errNothingDeleted
	case some:
		c.say(" Deleting user associations...\n%s", strings.Join(lines, "\n"))
		if len(gone) > 0 {
			c.say(" Deleting users (No Associations)...\n  %s", strings.Join(gone, "\n  "))
		}
	default:
		c.say(" Deleting users...\n  %s", strings.Join(gone, "\n  "))
	}
	return nil
}
