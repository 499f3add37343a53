// Package s3test runs a real S3 server, MinIO, on the loopback interface for tests. .ci/install-s3 installs it.
//
// It is not meant for other programs.
package s3test
