package server

import (
	"context"
	"time"

	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc/internal/summary"
	"github.com/muster-hpc/muster/rpc/server/internal/jobview"
)

// summaryService is queryv1connect.SummaryServiceHandler.
type summaryService struct {
	*Server
	scans summary.Cache
}

// GetSummary answers from a shared scan. The present view decides what the caller may see of it.
func (s *summaryService) GetSummary(ctx context.Context, _ *queryv1.GetSummaryRequest) (*queryv1.GetSummaryResponse, error) {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	scan := s.scans.Get(view, s.self.GetVersion())
	response := scan.For(jobview.ViewerOf(ctx, view))
	response.Info = s.core.ReadInfo(scan.View)
	response.Info.AgeMs += uint64(time.Since(scan.Time).Milliseconds())
	return response, nil
}
