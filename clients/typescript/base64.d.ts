// The standard methods that TypeScript 5 does not declare. openapi-typescript needs that version.

export {};

declare global {
  interface Uint8ArrayConstructor {
    fromBase64(text: string): Uint8Array<ArrayBuffer>;
  }

  interface Uint8Array<TArrayBuffer extends ArrayBufferLike> {
    toBase64(): string;
  }
}
