package backup

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/ops/backup/s3test"
)

func TestTheBackupPageWorksAfterInit(t *testing.T) {
	server := s3test.Start(t)
	site := hosts.OnLoopback(t)
	site.Env = []string{"AWS_ENDPOINT_URL=" + server.Endpoint}
	c1 := site.Host("c1")
	c1.Must("muster init >recovery.key")
	c1.Must(fmt.Sprintf("cp %s %s", server.CredentialsFile, filepath.Join(c1.Layout.ConfigDir(), "s3-credentials")))
	site.Follow(hosts.Page{Path: "docs/operator/backup.md", Replace: []string{"https://s3.example.org", server.Endpoint}})
}
