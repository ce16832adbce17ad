import { Lexer, type MarkedToken, type Token, type Tokens } from "marked";
import { createElement, Fragment, type ReactNode } from "react";
import { visible } from "../lib/format";
import { CodeBlock } from "./layout";
import { NewTabLink } from "./links";

/** A user's Markdown as elements. HTML stays text, and an image becomes a link. */
export default function Markdown({ text }: { text: string }) {
  return <div className="markdown">{all(new Lexer({ gfm: true, breaks: true }).lex(visible(text)))}</div>;
}

const all = (tokens: Token[]) =>
  tokens.map((token, index) => <Fragment key={index}>{one(token as MarkedToken)}</Fragment>);

const row = (tag: "th" | "td", cells: Tokens.TableCell[], key?: number) => (
  <tr key={key}>{cells.map((cell, index) => createElement(tag, { key: index }, all(cell.tokens)))}</tr>
);

function one(token: MarkedToken): ReactNode {
  switch (token.type) {
    case "paragraph":
      return <p>{all(token.tokens)}</p>;
    case "heading":
      return (
        <p>
          <b>{all(token.tokens)}</b>
        </p>
      );
    case "blockquote":
    case "strong":
    case "em":
    case "del":
      return createElement(token.type, null, all(token.tokens));
    case "br":
    case "hr":
      return createElement(token.type);
    case "list":
      return token.ordered ? <ol start={Number(token.start)}>{all(token.items)}</ol> : <ul>{all(token.items)}</ul>;
    case "list_item":
      return <li>{all(token.tokens)}</li>;
    case "table":
      return (
        <table>
          <thead>{row("th", token.header)}</thead>
          <tbody>{token.rows.map((cells, index) => row("td", cells, index))}</tbody>
        </table>
      );
    case "code":
      return <CodeBlock text={token.text} />;
    case "codespan":
      return <code>{token.text}</code>;
    case "link":
    case "image":
      return <NewTabLink href={token.href}>{token.text ? all(token.tokens) : undefined}</NewTabLink>;
    case "text":
      return token.tokens ? all(token.tokens) : token.text;
    case "escape":
      return token.text;
    default:
      return token.raw;
  }
}
