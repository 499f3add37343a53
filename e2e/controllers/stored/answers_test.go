//go:build integration

package stored

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// object is a message as JSON. Today's generated code would drop a field that it no longer knows, so it is not used here.
type object = map[string]any

// exchange is a request, and what a release answered.
type exchange struct {
	Method   string `json:"method"`
	Request  object `json:"request"`
	Response object `json:"response"`
}

// api calls the controllers of any release, as the API reference describes it for curl.
type api struct {
	sandbox
	client      *http.Client
	token       string
	controllers []string
}

// logIn gets a token from the agent at a socket.
func (s sandbox) logIn(socket string) api {
	s.t.Helper()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	agent := api{client: &http.Client{Transport: &http.Transport{DialContext: dial}, Timeout: patience}}
	var login struct {
		Token       string
		CaPem       []byte
		Controllers []string
	}
	s.retry("log in at "+socket, func() error {
		return agent.post("http://agent/muster.node.v1.VouchService/Vouch", object{}, &login)
	})
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(login.CaPem)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	return api{s, &http.Client{Transport: transport, Timeout: patience}, login.Token, login.Controllers}
}

// errRefused is an answer that another try would get too.
var errRefused = errors.New("refused")

func (a api) post(url string, request object, response any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	call, err := http.NewRequest(http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	call.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + a.token}}
	reply, err := a.client.Do(call)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	switch {
	case err != nil:
		return err
	case reply.StatusCode == http.StatusNotFound:
		return fmt.Errorf("%w: %s", errRefused, text)
	case reply.StatusCode != http.StatusOK:
		return fmt.Errorf("%s: %s", reply.Status, text)
	}
	return json.Unmarshal(text, response)
}

// call tries each controller until one answers.
func (a api) call(method string, request object) (response object) {
	a.t.Helper()
	a.retry(method, func() (err error) {
		for _, address := range a.controllers {
			failure := a.post("https://"+address+"/muster.api.v1."+method, request, &response)
			if errors.Is(failure, errRefused) {
				a.t.Fatalf("%s %v: %v", method, request, failure)
			}
			if failure == nil {
				return nil
			}
			err = errors.Join(err, failure)
		}
		return err
	})
	return response
}

func answersPath(name string) string { return filepath.Join(dataDir, "answers", name+".json") }

// expectAnswers repeats the requests of a file. Only values whose path matches mayDiffer may have changed or gone.
func (a api) expectAnswers(name string, mayDiffer *regexp.Regexp) {
	a.t.Helper()
	text, err := os.ReadFile(answersPath(name))
	fatal.On(a.t, err)
	var recorded []exchange
	fatal.On(a.t, json.Unmarshal(text, &recorded))
	for _, e := range recorded {
		for _, loss := range findLosses(filepath.Base(e.Method), e.Response, a.call(e.Method, e.Request), mayDiffer) {
			a.t.Errorf("%s, asked %v", loss, e.Request)
		}
	}
}

// findLosses describes each value of recorded that got lacks. got may have further fields, and its lists further elements.
// A path names the method and the fields, as in GetJob.attempts.state.
func findLosses(path string, recorded, got any, mayDiffer *regexp.Regexp) (losses []string) {
	if mayDiffer.MatchString(path) {
		return nil
	}
	switch recorded := recorded.(type) {
	case object:
		fields, _ := got.(object)
		for _, name := range slices.Sorted(maps.Keys(recorded)) {
			losses = append(losses, findLosses(path+"."+name, recorded[name], fields[name], mayDiffer)...)
		}
	case []any:
		elements, _ := got.([]any)
		if len(elements) < len(recorded) {
			return []string{fmt.Sprintf("%s had %d elements, and has %d", path, len(recorded), len(elements))}
		}
		if path == "ListAuditRecords.records" { // The newest come first.
			elements = elements[len(elements)-len(recorded):]
		}
		for i, element := range recorded {
			losses = append(losses, findLosses(path, element, elements[i], mayDiffer)...)
		}
	default:
		if recorded != got {
			return []string{fmt.Sprintf("%s was %v, and is %v", path, recorded, got)}
		}
	}
	return losses
}
