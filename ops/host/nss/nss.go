package nss

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"
)

var (
	// ErrNotFound means that no source knows the user or group. With a directory configured, it may also be unreachable.
	ErrNotFound = errors.New("not known to the name service")
	// ErrUnavailable means that the name service failed or did not answer in time.
	ErrUnavailable = errors.New("the name service is unavailable")
)

// User is an entry of the passwd database.
type User struct {
	Name     string
	UID, GID uint32
	Home     string
}

// Account is a user with all groups, the primary one included, in ascending order.
type Account struct {
	User
	Groups []uint32

	// listed is when the name service last listed the user in each group.
	listed map[uint32]time.Time
}

// Resolver looks up users and groups and caches the answers. It is safe for concurrent use.
type Resolver struct {
	sources  *sources
	users    cache[User]
	groups   cache[string]
	groupIDs cache[uint32]
	accounts cache[Account]
}

// System is the resolver of this machine.
var System = newResolver("/etc", findGetent, time.Now)

func newResolver(etc string, getent func() string, now func() time.Time) *Resolver {
	r := &Resolver{sources: &sources{etc: etc, getent: getent, now: now, timeout: queryTimeout}}
	r.users.now, r.groups.now, r.groupIDs.now, r.accounts.now = now, now, now, now
	return r
}

// HasDirectory reports whether users or groups can come from a network service, so that ErrNotFound may mean an outage.
func (r *Resolver) HasDirectory() bool { return r.sources.hasDirectory() }

// UserByID returns the user with an id.
func (r *Resolver) UserByID(uid uint32) (User, error) { return r.cachedUser(byID(uid)) }

// UserByName returns the user with a login name.
func (r *Resolver) UserByName(name string) (User, error) { return r.cachedUser(byName(name)) }

func (r *Resolver) cachedUser(k key) (User, error) {
	user, err := r.users.get(k, func(*User) (User, bool, error) { return r.user(k) })
	if err != nil {
		return User{}, fmt.Errorf("user %s: %w", k, err)
	}
	return user, nil
}

// GroupName returns the name of the group with an id.
func (r *Resolver) GroupName(gid uint32) (string, error) {
	name, err := r.groups.get(byID(gid), func(*string) (string, bool, error) {
		fields, local, err := r.sources.find(groupDatabase, byID(gid))
		if err != nil {
			return "", false, err
		}
		return fields[0], local, nil
	})
	if err != nil {
		return "", fmt.Errorf("group %d: %w", gid, err)
	}
	return name, nil
}

// GroupID returns the id of the group with a name.
func (r *Resolver) GroupID(name string) (uint32, error) {
	gid, err := r.groupIDs.get(byName(name), func(*uint32) (uint32, bool, error) {
		fields, local, err := r.sources.find(groupDatabase, byName(name))
		if err != nil {
			return 0, false, err
		}
		gid, err := parseID(fields[idField])
		return gid, local, err
	})
	if err != nil {
		return 0, fmt.Errorf("group %q: %w", name, err)
	}
	return gid, nil
}

// Account returns a user with all groups. The caller must not change Groups.
func (r *Resolver) Account(uid uint32) (Account, error) {
	account, err := r.accounts.get(byID(uid), func(last *Account) (Account, bool, error) { return r.account(uid, last) })
	if err != nil {
		return Account{}, fmt.Errorf("user %d: %w", uid, err)
	}
	return account, nil
}

// Restore takes an earlier process's answer as the last good one, unless one that was recorded later has been restored.
// The name service is still asked first.
func (r *Resolver) Restore(user User, groups []uint32, recorded time.Time) {
	account := Account{User: user, Groups: groups, listed: make(map[uint32]time.Time, len(groups))}
	for _, gid := range groups {
		account.listed[gid] = r.sources.now()
	}
	r.accounts.restore(byID(user.UID), account, recorded)
	r.users.restore(byID(user.UID), user, recorded)
}

func (r *Resolver) user(k key) (user User, local bool, err error) {
	fields, local, err := r.sources.find(passwdDatabase, k)
	if err != nil {
		return User{}, false, err
	}
	uid, uidErr := parseID(fields[2])
	gid, gidErr := parseID(fields[3])
	if err := errors.Join(uidErr, gidErr); err != nil {
		return User{}, false, fmt.Errorf("%w: malformed entry: %w", ErrUnavailable, err)
	}
	return User{Name: fields[0], UID: uid, GID: gid, Home: fields[5]}, local, nil
}

// account reads a user's groups. last is the previous good answer, nil if there is none.
func (r *Resolver) account(uid uint32, last *Account) (account Account, local bool, err error) {
	user, local, err := r.user(byID(uid))
	if err != nil {
		return Account{}, false, err
	}
	account = Account{User: user}
	if local && !r.sources.hasDirectory() {
		account.Groups, err = r.sources.localGroups(user.Name)
	} else {
		err = r.readDirectoryGroups(&account, last)
	}
	if err != nil {
		return Account{}, false, err
	}
	account.Groups = append(account.Groups, user.GID)
	slices.Sort(account.Groups)
	account.Groups = slices.Compact(account.Groups)
	return account, local, nil
}

// readDirectoryGroups fills in an account's groups. initgroups(3) succeeds without the groups of a source that is down. So the
// answer counts only if the user still resolves afterwards, and the user has left a group only if that group still resolves.
func (r *Resolver) readDirectoryGroups(account, last *Account) (err error) {
	if account.Groups, err = r.sources.initgroups(account.Name); err != nil {
		return err
	}
	if _, _, err := r.user(byID(account.UID)); err != nil {
		return fmt.Errorf("%w: the user vanished while the groups were read", ErrUnavailable)
	}
	now := r.sources.now()
	account.listed = make(map[uint32]time.Time, len(account.Groups))
	for _, gid := range account.Groups {
		account.listed[gid] = now
	}
	if last == nil {
		return nil
	}
	for gid, listed := range last.listed {
		if _, still := account.listed[gid]; still || now.Sub(listed) > keepLastGood {
			continue
		}
		if _, _, err := r.sources.find(groupDatabase, byID(gid)); err != nil {
			account.Groups = append(account.Groups, gid)
			account.listed[gid] = listed
		}
	}
	return nil
}

func parseID(text string) (uint32, error) {
	id, err := strconv.ParseUint(text, 10, 32)
	return uint32(id), err
}
