// Package backup tests manual and scheduled backups with real controllers and a real S3 server. It has no code outside its tests.
package backup
