package queen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// link is a connection of the worker's own, for one statement at a time. It is opened when it is needed, and again
// after it has broken. It has the settings of the application's pool, which handlers may have used up.
type link struct {
	config   *pgxpool.Config
	onNotice pgconn.NoticeHandler
	conn     *pgx.Conn
	isPooled bool
}

func (l *link) open(ctx context.Context) (err error) {
	if l.conn != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerDeadline)
	defer cancel()

	config := l.config.ConnConfig.Copy()
	if l.config.BeforeConnect != nil {
		if err := l.config.BeforeConnect(ctx, config); err != nil {
			return err
		}
	}
	config.Tracer, config.OnNotice = nil, l.onNotice
	config.StatementCacheCapacity = 32
	// This holds for each host of a list. One that has vanished would otherwise use up the time of all.
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, 10*time.Second)
	if config.ValidateConnect == nil {
		config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	// pgx follows a broken connection with a cancel request, which can crash pgbouncer before version 1.19.1.
	var isOpen atomic.Bool
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if isOpen.Load() {
			return nil, errors.ErrUnsupported
		}
		return dial(ctx, network, address)
	}
	if l.conn, err = pgx.ConnectConfig(ctx, config); err != nil {
		return err
	}
	isOpen.Store(true)

	if l.config.AfterConnect != nil {
		err = l.config.AfterConnect(ctx, l.conn)
	}
	// pgx sends UTF-8 whatever the encoding, so the pool's connections would garble what these read.
	if encoding := l.conn.PgConn().ParameterStatus("client_encoding"); err == nil && encoding != "UTF8" && encoding != "SQL_ASCII" {
		err = fmt.Errorf("the pool's connections use the encoding %s; add client_encoding=UTF8 to their settings", encoding)
	}
	if err == nil {
		// A pooler makes up the process id that it announces, and would pass the setting on to other clients.
		var tag pgconn.CommandTag
		tag, err = l.conn.Exec(ctx, `SELECT set_config('default_transaction_isolation', 'read committed', false)
			WHERE pg_backend_pid() = $1::bigint`, pgx.QueryExecModeExec, l.conn.PgConn().PID())
		l.isPooled = tag.RowsAffected() == 0
	}
	if err != nil {
		l.close()
	}
	return err
}

func (l *link) close() {
	if l.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = l.conn.Close(ctx)
	l.conn = nil
}

// scanner is a [pgx.Row] that runs its statement when it is scanned.
type scanner func(targets ...any) error

func (s scanner) Scan(targets ...any) error { return s(targets...) }

func (l *link) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	return scanner(func(targets ...any) error {
		if err := l.open(ctx); err != nil {
			return err
		}
		err := l.scan(ctx, query, args, targets)
		if code := sqlState(err); !l.isPooled && (code == "26000" || code == "42P05") {
			l.isPooled = true
			err = l.scan(ctx, query, args, targets)
		}
		if isOutage(err) {
			l.close()
		}
		return err
	})
}

func (l *link) scan(ctx context.Context, query string, args, targets []any) error {
	mode := pgx.QueryExecModeCacheStatement
	if l.isPooled {
		mode = pgx.QueryExecModeExec
	}
	return l.conn.QueryRow(ctx, query, append([]any{mode}, args...)...).Scan(targets...)
}

// linkPool has the connections for steps. Those may wait for locks, so they must not share that of the heartbeats.
type linkPool struct {
	turns chan struct{}
	mu    sync.Mutex
	idle  []*link // A stack, so that another connection is opened only if all open ones are busy.
}

func newLinkPool(model link) *linkPool {
	p := &linkPool{turns: make(chan struct{}, 4)}
	for range cap(p.turns) {
		p.idle = append(p.idle, new(model))
	}
	return p
}

func (p *linkPool) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	return scanner(func(targets ...any) error {
		if err := acquire(ctx, p.turns); err != nil {
			return err
		}
		p.mu.Lock()
		l := last(p.idle)
		p.idle = p.idle[:len(p.idle)-1]
		p.mu.Unlock()
		defer func() {
			p.mu.Lock()
			p.idle = append(p.idle, l)
			p.mu.Unlock()
			<-p.turns
		}()

		// Adding a million children is one statement.
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		return l.QueryRow(ctx, query, args...).Scan(targets...)
	})
}

// close waits for the statements under way, whose contexts must have ended. The pool runs no further one.
func (p *linkPool) close() {
	for range cap(p.turns) {
		p.turns <- struct{}{}
	}
	for _, l := range p.idle {
		l.close()
	}
}

func acquire(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
