package imap

// A user with a quota has one quota root (RFC 9208), whose name is empty. Other users have none.

func kibibytes(bytes int64) int64 { return (bytes + 1023) / 1024 }

func (s *session) tellQuota(used, quota int64) {
	s.out.line(`* QUOTA "" (STORAGE %d %d)`, kibibytes(used), kibibytes(quota))
}

func parseGetQuota(p *parser) action {
	root := p.space().astring()
	return func(s *session) error {
		used, quota, err := s.account.Usage(s.ctx)
		switch {
		case err != nil:
			return err
		case root != "" || quota == 0:
			return no("NONEXISTENT", "There is no such quota root.")
		}
		s.tellQuota(used, quota)
		return nil
	}
}

func parseGetQuotaRoot(p *parser) action {
	name := p.space().mailbox()
	return func(s *session) error {
		used, quota, err := s.account.Usage(s.ctx)
		switch {
		case err != nil:
			return err
		case quota == 0:
			s.out.line("* QUOTAROOT %s", s.mailbox(name))
		default:
			s.out.line(`* QUOTAROOT %s ""`, s.mailbox(name))
			s.tellQuota(used, quota)
		}
		return nil
	}
}

func parseSetQuota(p *parser) action {
	p.space().astring()
	p.space().words(func(string) bool {
		p.space().number(63)
		return true
	})
	return func(*session) error { return no("NOPERM", "Only the operator sets quotas.") }
}
