package taskenv

import (
	"cmp"
	"path/filepath"
	"strings"
)

// CompileCaches is the directory of an agent that has its jobs' compile caches.
const CompileCaches = "compile-caches"

// InductorDir returns the default cache directory of torch.compile, or "" unless that is directly in /tmp. PyTorch
// keeps its precompiled headers there even if TORCHINDUCTOR_CACHE_DIR is set.
func (v *Variables) InductorDir() string {
	if filepath.Clean(cmp.Or(v.Get("TMPDIR"), "/tmp")) != "/tmp" {
		return ""
	}
	sanitize := func(r rune) rune {
		if strings.ContainsRune(`\/:*?"<>|`, r) {
			return '_'
		}
		return r
	}
	return "/tmp/torchinductor_" + strings.Map(sanitize, cmp.Or(v.Get("LOGNAME"), v.Get("USER")))
}
