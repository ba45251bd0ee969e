/**
 * Finds the type of an answer from a request's verb and path. `generated.d.ts` has the types, which come from
 * the server's declarations. So a request with a wrong path does not compile, and neither does a wrong field.
 *
 *     type Pool = Row<"/pools">;
 *     type NodeStatus = Answer<"/nodes/{}/status">;
 */

import type { Answers } from "./generated";

export type { Events } from "./generated";

export type Verb = "GET" | "POST" | "PUT" | "DELETE";

type Segment<Text> = string extends Text ? "{}" : Text extends `${number}` ? "{}" : Text;

/** Drops a path's query, and replaces each segment that is only known at run time with `{}`. */
type Pattern<Path> = Path extends `${infer Plain}?${string}`
  ? Pattern<Plain>
  : Path extends `${infer Head}/${infer Tail}`
    ? `${Segment<Head>}/${Pattern<Tail>}`
    : Segment<Path>;

type Route<Path, V extends Verb> = `${V} ${Pattern<Path> & string}`;

/** `Path` if the API has such a method with a typed answer. Otherwise `never`. */
export type Known<Path extends string, V extends Verb = "GET"> =
  Route<Path, V> extends keyof Answers ? Path : never;

/** The whole body of an answer. */
export type AnswerBody<Path extends string, V extends Verb = "GET"> = Answers[Route<Path, V> & keyof Answers];

/** `void` for a method that returns nothing. */
// eslint-disable-next-line @typescript-eslint/no-invalid-void-type
type OrVoid<Data> = [Data] extends [null] ? void : Data;

/** The `data` of an answer. */
export type Answer<Path extends string, V extends Verb = "GET"> = OrVoid<AnswerBody<Path, V>["data"]>;

/** An item of a list. */
export type Item<List> = List extends readonly (infer One)[] ? One : never;

/** A row of the list that GET `Path` returns. */
export type Row<Path extends string> = Item<Answer<Path>>;

/**
 * `T` with only the fields `Keys` required. The page uses it where it also builds such objects itself.
 */
export type Having<T, Keys extends keyof T> = Pick<T, Keys> & Partial<T>;

type KeyOfAny<Union> = Union extends unknown ? keyof Union : never;
type FieldOfAny<Union, Key> = Union extends unknown ? (Key extends keyof Union ? Union[Key] : never) : never;

/** One type for all members of a union. A field is optional unless all members require it. */
export type Merged<Union> = Pick<Union, keyof Union> & { [Key in KeyOfAny<Union>]?: FieldOfAny<Union, Key> };
