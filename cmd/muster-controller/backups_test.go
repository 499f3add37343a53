package main

import "testing"

func TestInstalledControllerKeepsBackupsOutsideItsDataDirectory(t *testing.T) {
	for dataDir, want := range map[string]string{
		"/var/lib/muster/controller":           "/var/lib/muster/backups",
		"/hosts/c1/var/lib/muster/controller/": "/hosts/c1/var/lib/muster/backups",
		"/srv/c1":                              "/srv/c1/backups",
	} {
		if got, err := defaultBackupDir(dataDir); got != want || err != nil {
			t.Errorf("%s: got %s (%v), want %s", dataDir, got, err, want)
		}
	}
}
