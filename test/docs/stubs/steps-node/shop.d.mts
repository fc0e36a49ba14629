import type { ClientBase, Pool } from 'pg';

export const pool: Pool;
export class OutOfStock extends Error {}
export function charge(db: ClientBase, order: number, key: string): Promise<string>;
export function invoice(db: ClientBase, order: number): Promise<void>;
export function checkFraud(db: ClientBase, order: number): Promise<void>;
export function remind(db: ClientBase, order: number): Promise<void>;
export function ship(db: ClientBase, order: number): Promise<void>;
export function refund(db: ClientBase, order: number, key: string, signal: AbortSignal): Promise<void>;
