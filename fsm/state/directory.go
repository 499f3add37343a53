package state

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Reservations returns the advance reservations.
func (v *View) Reservations() (all []*apiv1.Reservation) {
	for e := range v.Entries(EntryReservation) {
		all = append(all, e.GetReservation())
	}
	return all
}

// WithSubaccounts returns some accounts and all that are below them.
func (v *View) WithSubaccounts(accounts []string) []string {
	children := map[string][]string{}
	for e := range v.Entries(EntryAccount) {
		if a := e.GetAccount(); a.Name != RootAccount {
			parent := cmp.Or(a.Parent, RootAccount)
			children[parent] = append(children[parent], a.Name)
		}
	}
	all := slices.Clone(accounts)
	for i := 0; i < len(all); i++ {
		all = append(all, children[all[i]]...)
		delete(children, all[i])
	}
	return all
}
