package identity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

const (
	// maxCertificatePage keeps an answer at a few megabytes.
	maxCertificatePage = 10_000
	// maxCABytes bounds an imported CA's certificate, which is stored and sent to every host. Usual ones have 2 KiB.
	maxCABytes = 16 << 10
)

// certificateService is apiv1connect.CertificateServiceHandler.
type certificateService struct{ *Service }

// GetCertificates returns the CAs and a page of the daemons' certificates.
func (s certificateService) GetCertificates(ctx context.Context, request *apiv1.GetCertificatesRequest) (*apiv1.GetCertificatesResponse, error) {
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	daemons := identity.DaemonCertificates(view)
	page, next, err := cutCertificatePage(daemons, request.Page)
	if err != nil {
		return nil, err
	}
	rotation := identity.Rotation(view)
	response := &apiv1.GetCertificatesResponse{
		Authorities:   s.describeCAs(view, daemons),
		Certificates:  page,
		Phase:         rotation.Phase,
		NewCaPin:      identity.NewCAPin(rotation),
		Lagging:       identity.RotationLags(rotation, page),
		SkippedHosts:  rotation.SkippedHosts,
		LifetimeS:     uint32(certificateLifetime(view) / time.Second),
		Warnings:      s.CertificateWarnings(view, clustertime.Now()),
		NextPageToken: next,
		Info:          s.core.ReadInfo(view),
	}
	return response, nil
}

func cutCertificatePage(all []*apiv1.HostCertificate, page *apiv1.Page) (items []*apiv1.HostCertificate, next string, err error) {
	first := 0
	if token := page.GetToken(); token != "" {
		if first, err = strconv.Atoi(token); err != nil || first < 0 {
			return nil, "", intake.Malformed("page.token", "the page token is not one that this call returned")
		}
	}
	size := maxCertificatePage
	if page.GetSize() != 0 {
		size = min(size, int(page.GetSize()))
	}
	rest := all[min(first, len(all)):]
	if len(rest) <= size {
		return rest, "", nil
	}
	return rest[:size], strconv.Itoa(first + size), nil
}

func (s *Service) describeCAs(view *fsm.View, daemons []*apiv1.HostCertificate) []*apiv1.TrustedCa {
	var described []*apiv1.TrustedCa
	for _, ca := range s.trustedCAs(view) {
		pin := pki.PinOf(ca)
		description := &apiv1.TrustedCa{Name: ca.Subject.CommonName, Pin: pin.String(), ExpireTime: timestamppb.New(ca.NotAfter)}
		for _, daemon := range daemons {
			holdsKey := slices.Contains(daemon.KeyPins, description.Pin)
			if daemon.Controller && daemon.Name == s.core.Self.GetName() {
				holdsKey = s.live.HeldCA(pin) != nil
			}
			if holdsKey {
				description.KeyHolders = append(description.KeyHolders, daemon.Name)
			}
		}
		described = append(described, description)
	}
	return described
}

// acceptCertificateChange returns the command for an admin's request, and a current view.
func (s *Service) acceptCertificateChange(ctx context.Context, requestID string, request proto.Message) (*logv1.Command, *fsm.View, error) {
	command, err := intake.Accept(ctx, requestID, request)
	if err != nil {
		return nil, nil, err
	}
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, nil, err
	}
	return command, view, nil
}

// RenewCertificates marks hosts' certificates as due.
func (s certificateService) RenewCertificates(ctx context.Context, request *apiv1.RenewCertificatesRequest) (*apiv1.RenewCertificatesResponse, error) {
	if err := intake.CheckCount("names", len(request.Names), intake.MaxNames); err != nil {
		return nil, err
	}
	command, view, err := s.acceptCertificateChange(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	if !s.anyControllerCanSign(view) {
		return nil, s.refuseWithoutCAKey()
	}
	change := &logv1.ChangeCertificates_Renew{Renew: &apiv1.RenewCertificatesRequest{Names: request.Names}}
	return &apiv1.RenewCertificatesResponse{}, s.proposeCertificateChange(ctx, command, &logv1.ChangeCertificates{Change: change})
}

// StartRotation generates or imports a CA, keeps its key in this controller's tls directory, and proposes its certificate.
func (s certificateService) StartRotation(ctx context.Context, request *apiv1.StartRotationRequest) (*apiv1.StartRotationResponse, error) {
	command, view, err := s.acceptCertificateChange(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	ca, err := makeNewCA(view, request)
	if err != nil {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, "CA_INVALID", "CA", err.Error())
	}
	// Apply refuses a second rotation, or recognises a repeated request. Neither needs the key.
	if !identity.IsRotating(identity.Rotation(view)) && ca.Pin().Find(s.trustedCAs(view)) == nil {
		if err := s.live.Stage(ca); err != nil {
			return nil, fmt.Errorf("store the new CA's key: %w", err)
		}
	}
	start := &apiv1.CaRotation{OldCas: encodeDER(s.trustedCAs(view)), NewCa: ca.Certificate().Raw}
	change := &logv1.ChangeCertificates_Start{Start: start}
	return &apiv1.StartRotationResponse{}, s.proposeCertificateChange(ctx, command, &logv1.ChangeCertificates{Change: change})
}

func makeNewCA(view *fsm.View, request *apiv1.StartRotationRequest) (*pki.CA, error) {
	if len(request.CertificatePem) == 0 && len(request.KeyPem) == 0 {
		// The date tells the CAs apart in listings.
		return pki.NewCA(view.Configuration().GetClusterName() + " " + time.Now().UTC().Format("2006-01-02T15:04:05"))
	}
	ca, err := pki.ImportCA(request.CertificatePem, request.KeyPem)
	if err != nil {
		return nil, err
	}
	if size := len(ca.Certificate().Raw); size > maxCABytes {
		return nil, fmt.Errorf("the CA's certificate has %d bytes; the limit is %d", size, maxCABytes)
	}
	return ca, nil
}

// SkipHosts lets the rotation go on without some agents.
func (s certificateService) SkipHosts(ctx context.Context, request *apiv1.SkipHostsRequest) (*apiv1.SkipHostsResponse, error) {
	if err := intake.CheckCount("names", len(request.Names), intake.MaxNames); err != nil {
		return nil, err
	}
	command, _, err := s.acceptCertificateChange(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	change := &logv1.ChangeCertificates_Skip{Skip: &apiv1.SkipHostsRequest{Names: request.Names}}
	return &apiv1.SkipHostsResponse{}, s.proposeCertificateChange(ctx, command, &logv1.ChangeCertificates{Change: change})
}

// AbortRotation ends a rotation whose new CA does not sign yet.
func (s certificateService) AbortRotation(ctx context.Context, request *apiv1.AbortRotationRequest) (*apiv1.AbortRotationResponse, error) {
	command, _, err := s.acceptCertificateChange(ctx, request.RequestId, request)
	if err != nil {
		return nil, err
	}
	change := &logv1.ChangeCertificates_Abort{Abort: &apiv1.AbortRotationRequest{}}
	return &apiv1.AbortRotationResponse{}, s.proposeCertificateChange(ctx, command, &logv1.ChangeCertificates{Change: change})
}

// ImportCaKey stores the present CA's key here. The other controllers fetch it.
func (s certificateService) ImportCaKey(ctx context.Context, request *apiv1.ImportCaKeyRequest) (*apiv1.ImportCaKeyResponse, error) {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	if identity.IsRotating(identity.Rotation(view)) {
		return nil, rpc.Refuse(connect.CodeFailedPrecondition, "ROTATION_IN_PROGRESS", "CA",
			"a rotation of the CA is in progress, and the controllers will hold the new CA's key; see `muster certs`")
	}
	ca, err := pki.ImportCA(pki.EncodeCertificates(s.trustedCAs(view)...), request.KeyPem)
	if errors.Is(err, pki.ErrKeyMismatch) {
		err = errors.New("the key does not belong to the cluster's CA; to change to another CA, run `muster certs rotate-ca --cert FILE --key FILE`")
	}
	if err != nil {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, "CA_INVALID", "CA", err.Error())
	}
	if _, err := s.live.SetSigner(request.KeyPem); err != nil {
		return nil, fmt.Errorf("store the CA's key: %w", err)
	}
	return &apiv1.ImportCaKeyResponse{Pin: ca.Pin().String()}, nil
}
