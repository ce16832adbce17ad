import { useEffect, useState } from "react";
import { duration } from "../lib/format";

export function useNow(ticking: boolean): number {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    if (!ticking) return;
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, [ticking]);
  return now;
}

export function Elapsed({ start, end }: { start?: string | number; end?: string | number | null }) {
  const now = useNow(!end);
  return start ? duration(new Date(end ?? now).getTime() - new Date(start).getTime()) : null;
}
