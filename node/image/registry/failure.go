package registry

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/muster-hpc/muster/node/image/credentials"
	"github.com/muster-hpc/muster/node/image/imagespec"
)

// localError is an error of the node's disk, for which the registry is not to blame.
type localError struct{ error }

// classify turns the error of a request into one that is safe to show.
func (c *Client) classify(err error) (isTemporary bool, failure error) {
	host := c.repository.RegistryStr()
	var (
		known       *imagespec.Failure
		local       localError
		response    *transport.Error
		certificate *tls.CertificateVerificationError
		lookup      *net.DNSError
		refused     plainHTTPError
	)
	// The library reports these two only as text.
	isPlainServer := strings.Contains(err.Error(), http.ErrSchemeMismatch.Error()) || errors.As(err, &tls.RecordHeaderError{})
	isCorrupt := strings.HasPrefix(err.Error(), "error verifying") || strings.HasPrefix(err.Error(), "manifest digest:")
	switch {
	case errors.As(err, &known):
		return false, known
	case errors.As(err, &local):
		return false, local.error
	case errors.As(err, &certificate):
		return false, imagespec.Failf(imagespec.CauseUnreachable, "the certificate of registry %s is not trusted (%v); ask an administrator to configure the registry's CA", host, certificate.Err)
	case errors.As(err, &response):
		return c.classifyStatus(response.StatusCode)
	case isCorrupt:
		return true, imagespec.Failf(imagespec.CauseInvalid, "registry %s sent content that does not match its digest; push the image again", host)
	case isPlainServer && c.repository.Scheme() == "https", isPlainServer && errors.As(err, &refused):
		return false, imagespec.Failf(imagespec.CauseUnreachable, "registry %s does not use TLS; ask an administrator to allow plain HTTP for it", host)
	default:
		isUnknownHost := errors.As(err, &lookup) && lookup.IsNotFound
		return !isUnknownHost, imagespec.Failf(imagespec.CauseUnreachable, "cannot reach registry %s: %s; check the name, the port and the proxy", host, describe(err))
	}
}

func (c *Client) classifyStatus(status int) (isTemporary bool, failure error) {
	host := c.repository.RegistryStr()
	isDenied := status == http.StatusUnauthorized || status == http.StatusForbidden
	switch {
	case status == http.StatusNotFound:
		return false, imagespec.Failf(imagespec.CauseNotFound, "not found in registry %s; check the name and the tag", host)
	case isDenied && c.login.Source == "":
		return false, imagespec.Failf(imagespec.CauseCredentials, "registry %s denies access without credentials; check the name, or add \"machine %s login USER password PASSWORD\" to %s",
			host, host, credentials.EnrootFile())
	case isDenied:
		return false, imagespec.Failf(imagespec.CauseCredentials, "registry %s denies access with the credentials in %s; check the password and the image's name", host, c.login.Source)
	default:
		isTemporary = status == http.StatusRequestTimeout || status == http.StatusTooManyRequests || status >= http.StatusInternalServerError
		return isTemporary, imagespec.Failf(imagespec.CauseUnreachable, "registry %s answers %d %s; try again later", host, status, http.StatusText(status))
	}
}

// describe leaves out the URL, which may be signed, and later lines, where the library quotes a token server's response.
func describe(err error) string {
	for {
		request, ok := errors.AsType[*url.Error](err)
		if !ok {
			break
		}
		err = request.Err
	}
	text, _, _ := strings.Cut(err.Error(), "\n")
	text, _, _ = strings.Cut(text, `"`)
	text, _, _ = strings.Cut(text, "?")
	return strings.TrimRight(text, ": ")
}
