//go:build integration

package live

import (
	"encoding/json"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
)

// serveDNS answers for SERVICE.NAMESPACE.svc.cluster.local and HOST.SERVICE.NAMESPACE.svc.cluster.local until the test ends.
func serveDNS(t *testing.T, c *kubetest.Cluster) {
	t.Helper()
	socket, err := net.ListenPacket("udp", nodeIP+":53")
	if err != nil {
		t.Fatal(err)
	}
	var server sync.WaitGroup
	server.Go(func() {
		packet := make([]byte, 4096)
		for {
			size, client, err := socket.ReadFrom(packet)
			if err != nil {
				return
			}
			var query dnsmessage.Message
			if query.Unpack(packet[:size]) != nil || len(query.Questions) != 1 {
				continue
			}
			if reply, err := answerQuery(c, query).Pack(); err == nil {
				_, _ = socket.WriteTo(reply, client) // the client asks again
			}
		}
	})
	t.Cleanup(func() {
		socket.Close()
		server.Wait()
	})
}

func answerQuery(c *kubetest.Cluster, query dnsmessage.Message) *dnsmessage.Message {
	question := query.Questions[0]
	reply := &dnsmessage.Message{
		Header:    dnsmessage.Header{ID: query.ID, Response: true, Authoritative: true, RecursionAvailable: true},
		Questions: query.Questions,
	}
	addresses, err := lookUpEndpoints(c, question.Name.String())
	switch {
	case err != nil:
		reply.RCode = dnsmessage.RCodeServerFailure
	case len(addresses) == 0:
		reply.RCode = dnsmessage.RCodeNameError
	case question.Type == dnsmessage.TypeA:
		for _, address := range addresses {
			reply.Answers = append(reply.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET},
				Body:   &dnsmessage.AResource{A: address.As4()},
			})
		}
	}
	return reply
}

// lookUpEndpoints returns the addresses of the ready endpoints that have a name.
func lookUpEndpoints(c *kubetest.Cluster, name string) ([]netip.Addr, error) {
	name, inCluster := strings.CutSuffix(name, "."+namespace+".svc.cluster.local.")
	if !inCluster || strings.Count(name, ".") > 1 {
		return nil, nil
	}
	host, service, namesPod := strings.Cut(name, ".")
	if !namesPod {
		service = name
	}
	selector := url.QueryEscape("kubernetes.io/service-name=" + service)
	body, err := c.Get("/apis/discovery.k8s.io/v1/namespaces/" + namespace + "/endpointslices?labelSelector=" + selector)
	if err != nil {
		return nil, err
	}
	var list struct {
		Items []struct {
			Endpoints []struct {
				Addresses  []netip.Addr
				Hostname   string
				Conditions struct{ Ready bool }
			}
		}
	}
	if err := json.Unmarshal(body, &list); err != nil {
		return nil, err
	}
	var addresses []netip.Addr
	for _, slice := range list.Items {
		for _, endpoint := range slice.Endpoints {
			if endpoint.Conditions.Ready && (!namesPod || endpoint.Hostname == host) {
				addresses = append(addresses, endpoint.Addresses...)
			}
		}
	}
	return addresses, nil
}
