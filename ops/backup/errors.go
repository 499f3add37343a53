package backup

import "errors"

// The causes for which an archive is refused. Errors of this package wrap them.
var (
	ErrNotBackup    = errors.New("not a Muster backup")
	ErrTruncated    = errors.New("the backup is truncated")
	ErrDamaged      = errors.New("the backup is damaged")
	ErrNewerFormat  = errors.New("the backup needs a newer release of Muster")
	ErrWrongKey     = errors.New("the backup is encrypted with another recovery key")
	ErrForged       = errors.New("the backup is not authentic")
	ErrOtherCluster = errors.New("the backup belongs to another cluster")
)
