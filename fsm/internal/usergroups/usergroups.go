package usergroups

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Record replaces a user's groups.
func Record(tx txn.Tx, c *logv1.UserGroups) *logv1.Result {
	if c.User == "" || len(c.User) > bounds.MaxNameBytes {
		return txn.Refused(txn.Refuse("USER_UNKNOWN", "user", "groups are recorded for a login name of 1 to %d bytes", bounds.MaxNameBytes))
	}
	if key := state.EntryUserGroups.Key(c.User); len(c.Groups) == 0 {
		tx.State.RemoveEntry(key)
	} else {
		tx.State.PutEntry(&logv1.Entry{Key: key, Revision: tx.Revision, Item: &logv1.Entry_UserGroups{UserGroups: c}})
	}
	return &logv1.Result{}
}

// Of returns a user's recorded groups.
func Of(v *state.View, user string) []string {
	return v.Entry(state.EntryUserGroups.Key(user)).GetUserGroups().GetGroups()
}

// Admits reports whether a list of groups is empty or has one of a user's.
func Admits(v *state.View, allowed []string, user string) bool {
	return len(allowed) == 0 || slices.ContainsFunc(Of(v, user), func(group string) bool { return slices.Contains(allowed, group) })
}
