package sacctmgr

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// among reports whether a list of a condition has a value. An empty list matches only the empty value.
func among(list, value string) bool {
	return slices.ContainsFunc(strings.Split(list, ","), func(item string) bool { return strings.EqualFold(strings.TrimSpace(item), value) })
}

func parentOf(a *apiv1.Account) string {
	if a.GetName() == root {
		return ""
	}
	return cmp.Or(a.GetParent(), root)
}

// resolveConditions turns the conditions on an account, a user or a QOS itself into w.names, and sets w.matchesNothing if
// none is left. Conditions on associations stay in w.where.
func (c *call) resolveConditions(entity string, w *spec) error {
	if list, given := take(&w.where, "cluster"); given && !among(list, c.cluster.ClusterName()) && !among(list, "all") {
		w.matchesNothing = true
	}
	switch entity {
	case "accounts":
		selectBy(w, c.have.Accounts, "account", (*apiv1.Account).GetName)
		selectBy(w, c.have.Accounts, "description", (*apiv1.Account).GetDescription)
		selectBy(w, c.have.Accounts, "organization", (*apiv1.Account).GetOrganization)
		selectBy(w, c.have.Accounts, "parent", parentOf)
	case "users":
		for i, a := range w.where {
			if a.key != "adminlevel" {
				continue
			}
			level, err := adminLevel(a.value)
			if err != nil {
				return err
			}
			w.where[i].value = level.String()
		}
		selectBy(w, c.have.Users, "user", (*apiv1.User).GetName)
		selectBy(w, c.have.Users, "defaultaccount", (*apiv1.User).GetDefaultAccount)
		selectBy(w, c.have.Users, "adminlevel", func(u *apiv1.User) string { return u.AdminLevel.String() })
	case "qos":
		selectBy(w, c.have.Qos, "qos", (*apiv1.Qos).GetName)
		selectBy(w, c.have.Qos, "description", (*apiv1.Qos).GetDescription)
		selectBy(w, c.have.Qos, "preemptmode", func(q *apiv1.Qos) string { return cmp.Or(preemptModeOf(q), "cluster") })
	}
	return nil
}

// selectBy narrows w.names by one condition, if it is given.
func selectBy[T interface{ GetName() string }](w *spec, records []T, key string, field func(T) string) {
	list, given := take(&w.where, key)
	if !given {
		return
	}
	var names []string
	for _, each := range records {
		if w.selects(each.GetName()) && among(list, field(each)) {
			names = append(names, each.GetName())
		}
	}
	w.names = names
	w.matchesNothing = w.matchesNothing || len(names) == 0
}

// filterAssociations applies the conditions on associations to the rows of a listing.
func (c *call) filterAssociations(w *spec, rows []*row) []*row {
	keep := func(key string, matches func(list string, r *row) bool) {
		if list, given := take(&w.where, key); given {
			rows = slices.DeleteFunc(rows, func(r *row) bool { return !matches(list, r) })
		}
	}
	keep("account", func(list string, r *row) bool {
		if slices.Contains(w.flags, "withsubaccounts") {
			return c.liesWithin(r.account, list)
		}
		return among(list, r.account.GetName())
	})
	keep("user", func(list string, r *row) bool { return among(list, r.member.GetUser()) })
	keep("parent", func(list string, r *row) bool { return r.member == nil && among(list, parentOf(r.account)) })
	keep("partition", func(list string, _ *row) bool { return among(list, "") })
	keep("qos", func(list string, r *row) bool {
		return slices.ContainsFunc(r.allowedQos, func(name string) bool { return among(list, name) })
	})
	keep("defaultqos", func(list string, r *row) bool {
		if r.member != nil {
			return among(list, r.member.DefaultQos)
		}
		return among(list, r.account.GetDefaultQos())
	})
	if slices.Contains(w.flags, "onlydefaults") {
		rows = slices.DeleteFunc(rows, func(r *row) bool { return c.user(r.member.GetUser()).GetDefaultAccount() != r.account.GetName() })
	}
	return rows
}

// liesWithin reports whether an account is in a list, or below one that is.
func (c *call) liesWithin(a *apiv1.Account, list string) bool {
	return slices.ContainsFunc(slices.Collect(c.lineage(a)), func(above *apiv1.Account) bool { return among(list, above.Name) })
}

// showRootUser adds user root in account root to what is listed: the cluster grants that association without storing it.
func (c *call) showRootUser() {
	c.have, c.known = proto.CloneOf(c.have), accountIndex{}
	if account := c.account(root); member(account, root) == nil {
		account.Users = slices.Insert(account.Users, 0, &apiv1.Membership{User: root})
	}
	if c.user(root) == nil {
		c.have.Users = append(c.have.Users, &apiv1.User{Name: root, DefaultAccount: root, AdminLevel: apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR})
		slices.SortFunc(c.have.Users, func(a, b *apiv1.User) int { return strings.Compare(a.Name, b.Name) })
	}
}
