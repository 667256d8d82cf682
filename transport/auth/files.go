package auth

import (
	"context"
	"io"

	"github.com/parley-chat/parley/api/parley"
)

var _ parley.Files = (*service)(nil)

// Upload implements [parley.Files]. Uploading as a user needs the same right as sending as that user.
func (s *service) Upload(ctx context.Context, u parley.Upload) (parley.File, error) {
	q := s.setReader(parley.MaySend{From: u.By, To: s.room}).(parley.MaySend)
	refusal, owner := s.permitQuery(q)
	if err := refusal.Err(); err != nil {
		return parley.File{}, err
	}
	if err := s.mayRead(owner, 0); err != nil {
		return parley.File{}, err
	}
	u.By, u.Address = q.From, s.address
	f, err := parley.FilesOf(s.auth.cluster).Upload(ctx, u)
	f.Owner = 0
	return f, err
}

// Download implements [parley.Files]. It needs the same right as reading the conversation's history.
// As in Get, the login is checked after the read.
func (s *service) Download(ctx context.Context, d parley.Download) (parley.File, io.ReaderAt, error) {
	q := s.setReader(parley.History{Of: d.Of, By: d.By}).(parley.History)
	refusal, owner := s.permitQuery(q)
	if refusal.Code != parley.CodeOK {
		return parley.File{}, nil, parley.ErrNoSuchFile
	}
	d.By = q.By
	f, content, err := parley.FilesOf(s.auth.cluster).Download(ctx, d)
	if err := s.mayRead(owner, 0); err != nil {
		return parley.File{}, nil, err
	}
	s.logStaleRead(ctx, owner)
	f.Owner = 0
	return f, content, err
}
