package sacctmgr

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// accountIndex finds accounts by name in a list that only grows.
type accountIndex struct {
	byName  map[string]*apiv1.Account
	indexed int
}

// find returns the account with a name, or nil.
func (x *accountIndex) find(accounts []*apiv1.Account, name string) *apiv1.Account {
	if x.byName == nil {
		x.byName = map[string]*apiv1.Account{}
	}
	for _, account := range accounts[x.indexed:] {
		x.byName[account.Name] = account
	}
	x.indexed = len(accounts)
	return x.byName[name]
}

// groupByParent returns the accounts directly below each account.
func groupByParent(accounts []*apiv1.Account) map[string][]*apiv1.Account {
	children := map[string][]*apiv1.Account{}
	for _, account := range accounts {
		children[parentOf(account)] = append(children[parentOf(account)], account)
	}
	return children
}

// groupByUser returns the associations of each user.
func groupByUser(accounts []*apiv1.Account) map[string][]*row {
	rows := map[string][]*row{}
	for _, account := range accounts {
		for _, m := range account.Users {
			rows[m.User] = append(rows[m.User], &row{account: account, member: m})
		}
	}
	return rows
}
