package sacctmgr

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// coordinatorTargets returns the accounts that a command about coordinators names.
func (c *call) coordinatorTargets(w *spec) ([]string, error) {
	conditions := slices.Concat(w.where, w.set)
	take(&conditions, "cluster", "clusters")
	list, _ := take(&conditions, "account", "accounts")
	if users, given := take(&conditions, "user", "users"); given {
		w.names = append(w.names, value.Names(users)...)
	}
	if len(conditions) > 0 {
		return nil, fmt.Errorf("Unknown condition: %s=%s", conditions[0].key, conditions[0].value)
	}
	accounts := value.Names(list)
	for _, name := range accounts {
		if c.account(name) == nil {
			return nil, fmt.Errorf("This account '%s' doesn't exist.", name)
		}
	}
	return accounts, nil
}

func (c *call) addCoordinators(w *spec) error {
	accounts, err := c.coordinatorTargets(w)
	switch {
	case err != nil:
		return err
	case len(w.names) == 0:
		return errors.New("You need to specify a user list here.")
	case len(accounts) == 0:
		return errors.New("You need to specify a account list here.")
	}
	for _, user := range w.names {
		if c.user(user) == nil {
			return fmt.Errorf("You specified a non-existent user '%s'; add the user to an account first.", user)
		}
		for _, name := range accounts {
			if !slices.Contains(c.account(name).Coordinators, user) {
				account := c.edit(name)
				account.Coordinators = append(account.Coordinators, user)
			}
		}
	}
	if len(c.request.Accounts) == 0 {
		return errNothingAdded
	}
	c.say(" Adding Coordinator User(s)\n  %s\n To Account(s) and all sub-accounts\n  %s", strings.Join(w.names, "\n  "), strings.Join(accounts, "\n  "))
	return nil
}

func (c *call) removeCoordinators(w *spec) error {
	accounts, err := c.coordinatorTargets(w)
	if err != nil {
		return err
	}
	if len(w.names)+len(accounts) == 0 {
		return errors.New("You need to specify a user list or account list here.")
	}
	lines := c.dropCoordinators(w.names, accounts)
	if len(lines) == 0 {
		return errNothingDeleted
	}
	c.say(" Removing Coordinators...\n%s", strings.Join(lines, "\n"))
	return nil
}

// dropCoordinators removes users as coordinators of accounts, and returns a line for each. An empty list means all.
func (c *call) dropCoordinators(users, accounts []string) (lines []string) {
	for _, account := range c.have.Accounts {
		if len(accounts) > 0 && !slices.Contains(accounts, account.Name) {
			continue
		}
		for _, user := range account.Coordinators {
			if len(users) == 0 || slices.Contains(users, user) {
				next := c.edit(account.Name)
				next.Coordinators = slices.DeleteFunc(next.Coordinators, func(other string) bool { return other == user })
				lines = append(lines, fmt.Sprintf("  U = %-9s A = %s", user, account.Name))
			}
		}
	}
	return lines
}

// coordinatorColumn lists the coordinators of an account or, in a listing of users, the accounts that a user coordinates.
func (c *call) coordinatorColumn(entity string) column {
	if entity != "users" {
		return column{Name: "Coord Accounts", Width: 20, Value: func(r *row) string { return strings.Join(r.account.GetCoordinators(), ",") }}
	}
	return column{Name: "Coord Accounts", Width: 20, Value: func(r *row) string {
		var names []string
		for _, account := range c.have.Accounts {
			if slices.Contains(account.Coordinators, r.user.GetName()) {
				names = append(names, account.Name)
			}
		}
		return strings.Join(names, ",")
	}}
}
