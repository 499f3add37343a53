package sacctmgr

import (
	"cmp"
	"errors"
	"iter"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// normalQos is the QOS of associations that have no list.
const normalQos = "normal"

// maxAccountDepth ends the walk up the accounts if a request would make a cycle; the cluster allows 16 levels.
const maxAccountDepth = 32

// lineage yields an account and those above it, up to root.
func (c *call) lineage(a *apiv1.Account) iter.Seq[*apiv1.Account] {
	return func(yield func(*apiv1.Account) bool) {
		for depth := 0; a != nil && depth < maxAccountDepth && yield(a); depth++ {
			a = c.account(parentOf(a))
		}
	}
}

// effectiveQos returns the QOS that an association may use: its own list, that of the nearest account above that has one, or
// "normal" and its default QOS. m is nil for the account's own association.
func (c *call) effectiveQos(a *apiv1.Account, m *apiv1.Membership) []string {
	list, byDefault := m.GetQos(), m.GetDefaultQos()
	for above := range c.lineage(a) {
		if len(list) == 0 {
			list, byDefault = above.Qos, cmp.Or(byDefault, above.DefaultQos)
		}
	}
	if len(list) > 0 {
		return list
	}
	return slices.Compact([]string{normalQos, cmp.Or(byDefault, normalQos)})
}

// editQos carries out qos+= and qos-= on the list that is in force, inherited or not.
func (t *target) editQos(a assignment) error {
	inForce := t.effectiveQos()
	if len(*t.qos) == 0 && slices.Equal(inForce, []string{normalQos, *t.defaultQos}) && a.sign == '+' {
		inForce = inForce[1:] // the association's own default has taken the place of "normal"
	}
	list := lists(inForce, a)
	if len(list) == 0 { // an empty list would inherit, perhaps the very QOS that was removed
		return errors.New("qos-= would leave no QOS; name those that remain with qos=, for example qos=normal")
	}
	*t.qos = list
	if a.sign == '-' && !slices.Contains(list, *t.defaultQos) {
		*t.defaultQos = ""
	}
	return nil
}
