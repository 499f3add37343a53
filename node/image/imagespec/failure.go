package imagespec

import "fmt"

// Cause classifies why an image is not available.
type Cause string

const (
	// CauseNotFound means that the registry has no such image, or that there is no such file.
	CauseNotFound Cause = "not_found"
	// CauseCredentials means that the registry or the file system denies access.
	CauseCredentials Cause = "credentials"
	// CauseUnreachable means that the registry does not answer, fails, or is not trusted.
	CauseUnreachable Cause = "unreachable"
	// CauseInvalid means that the image is damaged, unsafe, or made for another platform.
	CauseInvalid Cause = "invalid"
	// CauseChanged means that a squashfs file no longer has the content that the job pinned.
	CauseChanged Cause = "changed"
	// CauseCacheFull means that the image does not fit in the cache or on its disk.
	CauseCacheFull Cause = "cache_full"
	// CauseOther is any other failure of muster-container. The user controls that process, so the failure proves nothing about the node.
	CauseOther Cause = "other"
	// CauseNode means that the agent itself cannot use its cache or start muster-container.
	CauseNode Cause = "node"
)

// Failure is an error with its cause. The message is for the job's user.
type Failure struct {
	Cause   Cause  `json:"cause"`
	Message string `json:"message"`
	// Temporary marks an outage: the registry refuses connections or is overloaded, or a file system fails or hangs.
	Temporary bool `json:"temporary,omitempty"`
}

func (f *Failure) Error() string { return f.Message }

// Failf returns a *Failure with a formatted message.
func Failf(cause Cause, format string, args ...any) error {
	return &Failure{Cause: cause, Message: fmt.Sprintf(format, args...)}
}
