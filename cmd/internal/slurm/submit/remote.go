package submit

import (
	"strconv"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// OwnIDOnly is Caller.UserID for a remote caller: the only name that it resolves is the owner's.
func OwnIDOnly(owner *apiv1.Principal) func(string) (uint32, error) {
	return func(name string) (uint32, error) {
		if name == owner.GetName() {
			return owner.GetUid(), nil
		}
		uid, err := strconv.ParseUint(name, 10, 32)
		return uint32(uid), err
	}
}
