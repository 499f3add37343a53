package imagespec

import (
	"fmt"

	"github.com/dustin/go-humanize"
)

// Request is the agent's first message.
type Request struct {
	Reference string `json:"reference"`
	// WorkDir is where a relative path starts.
	WorkDir string `json:"work_dir,omitempty"`
	// Env is the job's environment, which locates credentials and proxies.
	Env        []string   `json:"env,omitempty"`
	Registries Registries `json:"registries"`
	// DigestDir is a directory of the user that remembers the digests of squashfs files.
	DigestDir string `json:"digest_dir"`
	// Digest is the image to fetch. It is empty for a directory.
	Digest string `json:"digest,omitempty"`
	// Destination is a directory that fetch creates. The image's root is RootName in it.
	Destination string `json:"destination,omitempty"`
}

// RootName is the name of an image's root in Request.Destination.
const RootName = "rootfs"

// Registries are the site's settings for reaching registries.
type Registries struct {
	// PlainHTTP lists the registries, as HOST or HOST:PORT, that may be reached without TLS. Loopback addresses always may.
	PlainHTTP []string `json:"plain_http,omitempty"`
	// CAFile has PEM certificates that are trusted besides the system's. Every user must be able to read it.
	CAFile string `json:"ca_file,omitempty"`
}

// Event is a message of muster-container. One field is set.
type Event struct {
	Progress *Progress `json:"progress,omitempty"`
	// NeedBytes asks for disk space: the total for this fetch, not an increment.
	NeedBytes int64     `json:"need_bytes,omitempty"`
	Resolved  *Resolved `json:"resolved,omitempty"`
	Fetched   *Image    `json:"fetched,omitempty"`
	Failure   *Failure  `json:"failure,omitempty"`
}

// Resolved is the result of resolve.
type Resolved struct {
	// Digest is empty for a directory.
	Digest string `json:"digest"`
}

// Grant answers Event.NeedBytes with at least that total. The agent refuses by ending the process.
type Grant struct {
	Bytes int64 `json:"bytes"`
}

// Phase is what a fetch is doing.
type Phase string

// The phases. Layers are downloaded and unpacked at the same time; the phase is Unpacking after the last download.
const (
	Hashing     Phase = "hashing"
	Downloading Phase = "downloading"
	Unpacking   Phase = "unpacking"
)

// Progress counts the bytes of one phase.
type Progress struct {
	Phase Phase `json:"phase"`
	Done  int64 `json:"done"`
	Total int64 `json:"total"`
}

func (p Progress) String() string {
	return fmt.Sprintf("%s %s of %s", p.Phase, FormatBytes(p.Done), FormatBytes(p.Total))
}

// FormatBytes writes a size for a message, such as "1.5 GiB".
func FormatBytes(bytes int64) string { return humanize.IBytes(uint64(max(bytes, 0))) }
