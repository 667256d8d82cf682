// Built-ins of the supported browsers that TypeScript 4.8, the version in Debian 12, does not declare.

interface Array<T> {
  findLast(test: (value: T) => unknown): T | undefined;
  findLastIndex(test: (value: T) => unknown): number;
  toReversed(): T[];
  toSorted(compare?: (a: T, b: T) => number): T[];
}

interface MapConstructor {
  groupBy<K, T>(items: Iterable<T>, keyOf: (item: T) => K): Map<K, T[]>;
}

interface String {
  toWellFormed(): string;
}

interface HTMLElement {
  showPopover(): void;
  hidePopover(): void;
}

declare class OffscreenCanvas {
  constructor(width: number, height: number);
  readonly width: number;
  readonly height: number;
  getContext(type: '2d'): CanvasRenderingContext2D;
  convertToBlob(options?: { type?: string; quality?: number }): Promise<Blob>;
}

declare class DecompressionStream extends TransformStream<Uint8Array, Uint8Array> {
  constructor(format: 'deflate');
}
