package accounts

import (
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/priority"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// importUsage returns the records with another billed usage. What limits count stays as it is.
func (c *catalogue) importUsage(all []*apiv1.Usage) (put []*logv1.Entry, _ *apiv1.ErrorDetail) {
	now := priority.Grid(c.v.Now().GetSeconds(), priority.HalfLife(c.v.Settings()))
	for _, u := range all {
		path := u.Account + "/" + u.User
		if c.accounts[u.Account] == nil {
			return nil, bad("usage/"+path, "there is no account %.100q; create the accounts before their usage", u.Account)
		}
		if u.User == "" || bounds.CheckText("user", u.User, bounds.MaxNameBytes) != nil {
			return nil, bad("usage/"+u.Account, "usage needs the login name of a user")
		}
		key := state.EntryUsage.Key(path)
		old := c.v.Entry(key).GetUsage()
		next := &apiv1.Usage{Account: u.Account, User: u.User, Billed: u.Billed, Time: now, GpuS: old.GetGpuS(), CpuS: old.GetCpuS(), WallS: old.GetWallS()}
		put = append(put, &logv1.Entry{Key: key, Item: &logv1.Entry_Usage{Usage: next}})
	}
	return put, nil
}
