CREATE TABLE public.orders (
    site text NOT NULL,
    id integer NOT NULL,
    state integer DEFAULT 0
);
CREATE TABLE public.peat_cursors (
    table_name text NOT NULL,
    collection text NOT NULL,
    storage text NOT NULL,
    token bytea NOT NULL,
    in_snapshot boolean NOT NULL,
    updated_at timestamp with time zone NOT NULL
);
CREATE TABLE public.peat_imports (
    slot text NOT NULL,
    table_name text NOT NULL,
    collection text NOT NULL,
    shape text NOT NULL,
    phase text NOT NULL,
    copied text[],
    writes bigint DEFAULT 0 NOT NULL,
    sent bigint DEFAULT 0 NOT NULL,
    is_owner boolean DEFAULT false NOT NULL,
    unconfirmed bigint DEFAULT 0 NOT NULL,
    confirmed bigint DEFAULT 0 NOT NULL
);
CREATE TABLE public.peat_rejects (
    table_name text NOT NULL,
    id text NOT NULL COLLATE pg_catalog."C",
    reason text NOT NULL,
    doc text,
    key text[],
    rejected_at timestamp with time zone DEFAULT now() NOT NULL,
    written timestamp with time zone
);
CREATE TABLE public.reports (
    id text NOT NULL COLLATE pg_catalog."C",
    partition text NOT NULL,
    doc jsonb,
    version bytea NOT NULL,
    written timestamp with time zone NOT NULL,
    deleted_at timestamp with time zone,
    expired boolean DEFAULT false NOT NULL,
    CONSTRAINT typo CHECK ((id <> 'aurora:refused'::text))
);
INSERT INTO public.orders (site, id, state) VALUES ('aurora', 1, 0);
INSERT INTO public.orders (site, id, state) VALUES ('aurora', 2, 0);
INSERT INTO public.orders (site, id, state) VALUES ('aurora', 3, 0);
INSERT INTO public.orders (site, id, state) VALUES ('a:b', 4, 0);
INSERT INTO public.peat_cursors (table_name, collection, storage, token, in_snapshot, updated_at) VALUES ('public.reports', 'reports', '16392/16392 0', '\x56e2104255764a408dcc671591d65014b4c1e4f72c66d232000000000000000c', false, '2027-01-04 04:29:59.460232+00');
INSERT INTO public.peat_imports (slot, table_name, collection, shape, phase, copied, writes, sent, is_owner, unconfirmed, confirmed) VALUES ('peat_bridge_postgres', 'public.orders', 'orders', '{site}:{id} d 16384/16384/1.25.site,2.23.id,3.23.state/16428,731 t."site", t."id", t."state"', 'follow', NULL, 4, 4, true, 0, 0);
INSERT INTO public.peat_rejects (table_name, id, reason, doc, key, rejected_at, written) VALUES ('public.orders', 'a:b:4', 'the column site has `:`, which separates the columns of its id', NULL, '{a:b,4}', '2027-01-04 04:29:55.418028+00', NULL);
INSERT INTO public.peat_rejects (table_name, id, reason, doc, key, rejected_at, written) VALUES ('public.reports', 'aurora:refused', 'new row for relation "reports" violates check constraint "typo"', '{"depth":4}', NULL, '2027-01-04 04:29:56.438177+00', '2027-01-04 04:29:56.436+00');
INSERT INTO public.reports (id, partition, doc, version, written, deleted_at, expired) VALUES ('aurora:kept', 'aurora', '{"depth": 1}', '\x125408e4891c223c93a7876651d2688f', '2027-01-04 04:29:56.044+00', NULL, false);
INSERT INTO public.reports (id, partition, doc, version, written, deleted_at, expired) VALUES ('aurora:changed', 'aurora', '{"depth": 2}', '\xe8ecafb6f46ebc88b6af2cc989e6398c', '2027-01-04 04:29:56.134+00', NULL, false);
INSERT INTO public.reports (id, partition, doc, version, written, deleted_at, expired) VALUES ('aurora:gone', 'aurora', NULL, '\xe183b2a59358b0206e98d5ae9992244b', '2027-01-04 04:29:56.296+00', '2027-01-04 04:29:56.88+00', false);
ALTER TABLE ONLY public.orders
    ADD CONSTRAINT orders_pkey PRIMARY KEY (site, id);
ALTER TABLE ONLY public.peat_cursors
    ADD CONSTRAINT peat_cursors_pkey PRIMARY KEY (table_name);
ALTER TABLE ONLY public.peat_imports
    ADD CONSTRAINT peat_imports_pkey PRIMARY KEY (slot, table_name);
ALTER TABLE ONLY public.peat_rejects
    ADD CONSTRAINT peat_rejects_pkey PRIMARY KEY (table_name, id);
ALTER TABLE ONLY public.reports
    ADD CONSTRAINT reports_pkey PRIMARY KEY (id);
CREATE PUBLICATION peat_bridge_postgres WITH (publish = 'insert, update, delete, truncate', publish_via_partition_root = true);
ALTER PUBLICATION peat_bridge_postgres ADD TABLE ONLY public.orders;
