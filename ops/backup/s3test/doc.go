// Package s3test runs a real S3 server, MinIO, on the loopback interface for tests. .ci/install-s3 installs it.
package s3test
